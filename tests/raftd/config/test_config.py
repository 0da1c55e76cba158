"""Which configuration files are accepted, and how problems are reported."""

from __future__ import annotations

import os
import re
import tomllib
from pathlib import Path

import msgspec
import pytest

from raftd.config import shared
from raftd.config.config import TABLES, Config, ConfigError, Limits, cluster_id, load
from raftd.config.credentials import TlsFiles
from tests.support.config_file import ALONE, ONE, THREE, loaded, problem, problems
from tests.support.paths import REPOSITORY

TLS = "tls+tcp://192.0.2.3:7001"
USUAL = ("ca.pem", "node1.pem", "node1.key")
"""The files for the certificate of node1."""
SAMPLE = REPOSITORY / "etc" / "raftd.toml"


@pytest.fixture(autouse=True)
def system(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run as root, but not from systemd."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.delenv("STATE_DIRECTORY", raising=False)
    monkeypatch.delenv("RUNTIME_DIRECTORY", raising=False)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "node1.toml"


def test_only_members_are_required(file: Path) -> None:
    assert loaded(file, THREE) == Config(
        name="node1",
        data_dir=Path("/var/lib/raftd/node1"),
        listen="tls+tcp://192.0.2.1:7001",
        advertise="tls+tcp://192.0.2.1:7001",
        members={f"node{n}": f"tls+tcp://192.0.2.{n}:7001" for n in (1, 2, 3)},
        election_timeout_ms=(1000, 2000),
        heartbeat_interval_ms=100,
        check_interval_ms=10_000,
        log="info",
        socket=Path("/run/raftd/node1/raftd.sock"),
        socket_group=None,
        allow_plaintext=False,
        limits=Limits(
            entry_bytes=2 << 20,
            append_bytes=1 << 20,
            in_flight=2,
            uncommitted_bytes=64 << 20,
            log_memory_bytes=4 << 20,
            segment_bytes=64 << 20,
            snapshot_log_bytes=256 << 20,
            connections=1024,
        ),
        tls=TlsFiles(*(file.parent / "tls" / name for name in USUAL)),
        source=file,
    )


def test_every_setting_can_be_set(file: Path) -> None:
    found = loaded(
        file,
        """
        name = "db.eu-1"
        data_dir = "/srv/raft/../raftd"
        listen = "tcp://[::]:7100"
        advertise = "tcp://db1.example.org:7100"
        cluster = "production"
        election_timeout_ms = [300, 600]
        heartbeat_interval_ms = 30
        log = "warning,raft=debug"
        socket = "/srv/raftd.sock"
        socket_group = "root"
        allow_plaintext = true
        [limits]
        entry_bytes = 4096
        append_bytes = 65536
        in_flight = 8
        uncommitted_bytes = 131072
        log_memory_bytes = 262144
        segment_bytes = 524288
        snapshot_log_bytes = 1048576
            log_tail_bytes = 0
        history_bytes = 1048576
        history_days = 7
        connections = 10
        [members]
        "db.eu-1" = "tcp://DB1.example.org:7100"
        """,
    )
    assert found.data_dir == Path("/srv/raftd")
    assert found.listen == "tcp://[::]:7100"
    assert found.advertise == found.members["db.eu-1"] == "tcp://db1.example.org:7100"
    assert (found.cluster, found.log, found.socket_group) == (
        "production",
        "warning,raft=debug",
        "root",
    )
    assert (found.election_timeout_ms, found.heartbeat_interval_ms) == ((300, 600), 30)
    assert msgspec.structs.astuple(found.limits) == (
        *(4096, 65536, 8, 131072, 262144, 524288, 1048576, 0, 1048576, 7, 10),
    )
    assert found.warnings == ()


def test_the_sample_file_has_every_setting_with_its_default(file: Path) -> None:
    sample = SAMPLE.read_text()
    uncommented = re.sub(r"^#(?=[a-z0-9_]+ = |\[)", "", sample, flags=re.MULTILINE)
    top = tomllib.loads(uncommented)
    for header in TABLES.keys() - {"", "members"}:
        assert top.pop(header).keys() == TABLES[header].keys()
    assert top.keys() - {"members"} == TABLES[""].keys()
    found = loaded(file, re.sub(r".*/etc/raftd/etcd/.*", "", uncommented))
    assert found.tls == TlsFiles(*(Path(f"/etc/raftd/tls/{name}") for name in USUAL))
    assert msgspec.structs.replace(found, tls=loaded(file, THREE).tls) == loaded(file, THREE)
    assert tomllib.loads(sample) == {}, "all settings in it are comments"


def test_limits_that_fitted_the_earlier_default_of_entry_bytes_stay_valid(file: Path) -> None:
    for name in "segment_bytes", "uncommitted_bytes":
        found = loaded(file, f"{THREE}\n[limits]\n{name} = 1_500_000")
        assert 1 << 20 < found.limits.entry_bytes < 1_500_000


def test_the_shared_settings_have_the_names_and_units_of_the_file(file: Path) -> None:
    found = loaded(file, f'{THREE}[limits]\nhistory_days = "1w"\nin_flight = 3')
    assert shared.of_config(found) == {
        "election_timeout_ms": [1000, 2000],
        "heartbeat_interval_ms": 100,
        "limits.entry_bytes": 2 << 20,
        "limits.append_bytes": 1 << 20,
        "limits.history_bytes": 64 << 20,
        "limits.history_days": 7,
    }
    of_later_release = shared.of_config(found) | {"limits.new": 1}
    assert shared.lacking(of_later_release) == {"limits.history_days": 7}
    assert shared.lacking(of_later_release, found) == {}


def test_an_empty_file_is_refused_because_it_has_no_members(file: Path) -> None:
    assert problem(file, "").startswith("members: no members are listed; write [members]")
    assert problem(file, "[members]\n").startswith("members: no members are listed")
    assert problem(file, "members = 3\n").startswith("members: no members are listed")


def test_the_nodes_name_comes_from_the_file_name(tmp_path: Path) -> None:
    assert loaded(tmp_path / "node3.toml", THREE).name == "node3"
    assert problem(tmp_path / "raftd.toml", THREE).startswith(
        "name: raftd is not listed in [members]"
    )


def test_a_duplicate_setting_is_named(file: Path) -> None:
    """The TOML parser refuses it, too, but does not name the key."""
    assert problem(file, f'log = "info"\n{THREE}node2 = "tcp://127.0.0.1:7009"\n') == (
        "members.node2: given twice, in lines 4 and 6; keep one"
    )
    assert problem(file, f'log = "info"\nlog = "info"\n{ONE}').startswith("log: given twice")
    assert problem(file, ONE + "[members]\n").startswith(
        "is not valid TOML: Cannot declare ('members',)"
    )


def test_all_problems_are_reported_at_once(file: Path) -> None:
    found = problems(file, f'nam = "x"\nlog = 3\nlisten = "?"\n{ONE}node2 = 4\n[limits]\nx = 1\n')
    assert [line.split(":")[0] for line in found] == (
        ["nam", "log", "listen", "members.node2", "limits.x"]
    )


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"name = \xff\n", "is not UTF-8 at byte 7; save it as UTF-8"),
        (
            b"name =\n",
            (
                "is not valid TOML: Invalid value (at line 1, column 7): line 1 is `name =`; "
                "fix the syntax"
            ),
        ),
        (b"name = 1" + b"0" * 5000, "is not valid TOML: Exceeds the limit"),
        (b"a = " + b"[" * 20_000, "is nested too deeply; two levels are enough"),
        (b"#" * (64 * 1024 + 1), "is larger than 65536 bytes; is this a configuration file?"),
    ],
)
def test_invalid_toml_is_refused(file: Path, content: bytes, expected: str) -> None:
    assert problem(file, content).startswith(expected)


def test_a_byte_order_mark_and_windows_line_ends_are_accepted(file: Path) -> None:
    file.write_bytes(b"\xef\xbb\xbf" + ONE.replace("\n", "\r\n").encode())
    assert load(file).name == "node1"


def test_a_path_that_is_not_a_readable_file_is_refused(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    for path, expected in [
        (tmp_path, "is not a regular file; give the path of the TOML file"),
        (tmp_path / "fifo", "is not a regular file"),
        (tmp_path / "missing", "cannot be read (No such file or directory); check the path"),
        (tmp_path / ("n" * 300), "cannot be read (File name too long)"),
    ]:
        with pytest.raises(ConfigError, match=re.escape(f"{path}: {expected}")):
            load(path)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (ONE + 'node2 = "tcp://127.0.0.1:7002"\n', "members: 2 nodes tolerate no more failures"),
        (f"heartbeat_interval_ms = 334\n{ONE}", "heartbeat_interval_ms: 334 is over a third of"),
        (
            f'listen = "tls+tcp://127.0.0.1:1"\n{ONE}',
            "listen: no other host can reach tls+tcp://127.0.0.1:1; use tls+tcp://192.0.2.1:7001",
        ),
        (
            "[members]\n" + "".join(f'node{n} = "tls+tcp://127.0.0.1:{n}"\n' for n in range(1, 10)),
            "members: 9 nodes make writes slow; use 3, 5 or 7",
        ),
        (f'state_trace = "/var/tmp/traces"\n{ONE}', "state_trace: has no effect"),
    ],
)
def test_probable_mistakes_give_a_warning(file: Path, text: str, expected: str) -> None:
    (warning,) = loaded(file, text).warnings
    assert warning.startswith(f"{file}: {expected}")


def test_a_heartbeat_interval_of_a_third_of_the_timeout_gives_no_warning(file: Path) -> None:
    assert loaded(file, f"heartbeat_interval_ms = 333\n{ONE}").warnings == ()


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]", "localhost", "host1.example.org"])
def test_plaintext_is_refused_unless_it_is_allowed(file: Path, host: str) -> None:
    """This includes loopback addresses, where every user of the host could connect."""
    url = f"tcp://{host}:7001"
    text = THREE.replace("tls+tcp://192.0.2.1:7001", url)
    assert problem(file, text) == (
        f"listen: anyone who can reach {url} can read and change all data; use tls+tcp:// "
        "addresses, or set allow_plaintext = true"
    )
    assert loaded(file, f"allow_plaintext = true\n{text}").listen == url


def test_a_node_that_is_alone_does_not_listen_without_tls(file: Path) -> None:
    text = '[members]\nnode1 = "tcp://127.0.0.1:7001"\n'
    found = loaded(file, text)
    assert (found.listen, found.members["node1"]) == ("", "tcp://127.0.0.1:7001")
    (warning,) = found.warnings
    assert warning == (
        f"{file}: listen: not listening on tcp://127.0.0.1:7001, because it is not encrypted; "
        "before `raftctl members add`, use tls+tcp://, or set allow_plaintext = true"
    )
    found = loaded(file, f"allow_plaintext = true\n{text}")
    assert (found.listen, found.warnings) == ("tcp://127.0.0.1:7001", ())


def test_a_node_that_is_alone_needs_no_address(file: Path) -> None:
    found = loaded(file, ALONE)
    assert (found.listen, found.members, found.warnings) == ("", {"node1": ""}, ())
    assert cluster_id(found) != cluster_id(found), "each host has that file"
    assert loaded(file, f'listen = "{TLS}"\n{ALONE}').listen == TLS
    for text in (f'{ALONE}node2 = "{TLS}"\n', f'join = "{"ab" * 16}:7"\n{ALONE}'):
        assert problem(file, text).startswith("members.node1: '': tcp:// or tls+tcp:// is missing")


def test_unix_sockets_mixed_with_other_addresses_are_refused(file: Path) -> None:
    members = '[members]\nnode1 = "ipc:///srv/1"\nnode2 = "ipc:///srv/2"\nnode3 = "ipc:///srv/3"\n'
    found = loaded(file, members)
    assert (found.listen, found.tls, found.warnings) == ("ipc:///srv/1", None, ())
    for text in (f'listen = "{TLS}"\n{members}', members.replace("ipc:///srv/3", TLS)):
        assert problem(file, text).startswith("members: ipc:// addresses, which work on one")


def test_an_encrypted_address_implies_the_default_certificate_files(file: Path) -> None:
    members = '[members]\nnode1 = "tls+tcp://host1.example.org:7001"\n'
    found = loaded(file, members)
    assert found.listen == "tls+tcp://host1.example.org:7001", "no need to trust the network"
    assert found.tls == TlsFiles(*(file.parent / "tls" / name for name in USUAL))
    assert found.warnings == ()
    own = loaded(file, f'{members}[tls]\nkey_file = "/run/key"\n').tls
    assert own == msgspec.structs.replace(found.tls, key_file=Path("/run/key"))
    assert loaded(file, ALONE).tls is None
    assert loaded(file, f"{ALONE}[tls]\n").tls == found.tls, "peers may be encrypted later"
    plain = 'allow_plaintext = true\nlisten = "tcp://127.0.0.1:1"\n'
    (warning,) = loaded(file, plain + members).warnings[:1]
    assert warning.endswith("tls+tcp://host1.example.org:7001: only one of them is encrypted")


def test_wrong_tls_settings_are_refused(file: Path) -> None:
    assert problem(file, f"tls = 3\n{ONE}").startswith("tls: is not a table; write [tls] on")
    assert problem(file, f'{ONE}[tls]\nca_file = "ca.pem"\n').startswith(
        "tls.ca_file: 'ca.pem' is not an absolute path"
    )
    assert problem(file, f'{ONE}[tls]\ncafile = "/x"\n').startswith(
        "tls.cafile: unknown setting; did you"
    )
    assert (
        problem(file, f'key_file = "/x"\n{ONE}')
        == "key_file: belongs in the table [tls]; move it there"
    )
    assert "belongs in the table [etcd]" in problem(file, f"{ONE}\nallow_no_certificate = true")


def test_the_cluster_id_comes_from_label_and_members(file: Path) -> None:
    one = cluster_id(loaded(file, THREE))
    lines = THREE.splitlines()
    same = cluster_id(loaded(file, "\n".join([lines[0], *reversed(lines[1:])])))
    assert len(one) == 16
    assert one == same, "the order of members does not matter"
    assert one == bytes.fromhex("d9dde13670277a62913ecd0ae518d20b"), (
        "it must never change, because it is on disks"
    )
    assert one != cluster_id(loaded(file, f'cluster = "x"\n{THREE}'))
    assert one != cluster_id(loaded(file, THREE.replace("2.3:7001", "2.3:7002")))


def test_a_user_without_a_runtime_directory_must_choose_a_socket(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.delenv("XDG_RUNTIME_DIR", raising=False)
    assert loaded(file, f'socket = "/srv/x"\n{ONE}').socket == Path("/srv/x")

    def unsafe(_: str) -> Path:
        raise PermissionError("runtime directory is not yours")

    monkeypatch.setattr("platformdirs.user_runtime_path", unsafe)
    assert problem(file, ONE).startswith(
        "socket: there is no default path (runtime directory is not yours); set one"
    )
