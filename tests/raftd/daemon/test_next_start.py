"""What a running node reports about its configuration, its units and its new connections."""

import random
import shutil
import subprocess
from types import SimpleNamespace

import pytest
import trio

from raftd.config import config, credentials
from raftd.daemon import enablement
from raftd.daemon.next_start import NextStart
from raftd.node.diagnosis import new_connections, units
from raftd.node.keys.keyring import KeyStore
from raftd.raft.configuration import Configuration
from tests.support import certificates

FAILS, UNKNOWN = ["next-start-fails"], ["next-start-unknown"]
ADDRESSES = {name: f"tls+tcp://{name}.example:7001" for name in "abc"}
MEMBERS = Configuration(tuple(ADDRESSES), addresses=ADDRESSES)
TEXT = "[members]\n" + "".join(f'{name} = "{url}"\n' for name, url in ADDRESSES.items())


@pytest.fixture
def codes(tmp_path):
    (tmp_path / "a.toml").write_text(TEXT)
    certificates.make(tmp_path / "tls", "a")
    running = config.load(tmp_path / "a.toml")
    start, in_use = NextStart(running, MEMBERS), credentials.load(running.tls, "a")
    return lambda: [each.code for each in start.facts(MEMBERS, KeyStore(tmp_path), in_use)]


def test_an_edit_is_reported_only_if_it_endangers_the_next_start(tmp_path, codes):
    for text, expected in (
        (f"{TEXT}oops = ", FAILS),
        ("", FAILS),
        (f'name = "b"\n{TEXT}', FAILS),
        (f'data_dir = "{tmp_path}"\n{TEXT}', FAILS),
        (f"own_keys = true\n{TEXT}", FAILS),
        (f'socket_group = "no-such-group"\n{TEXT}', FAILS),
        ('[members]\na = ""', FAILS),
        (f'{TEXT}[etcd]\nlisten = "https://a:1"\nca_file = "{tmp_path}/none"', FAILS),
        (TEXT.replace("a.example:7001", "a.example:7002"), UNKNOWN),
        (TEXT.replace("b.example", "typo.example"), UNKNOWN),
        (f'{TEXT}[metrics]\nlisten = "203.0.113.9:9723"', UNKNOWN),
        (f"\ufeff# a comment\r\npriority = 3\r\n{TEXT}", []),
        (f'socket = "{tmp_path}/new/s"\n{TEXT}', []),
    ):
        (tmp_path / "a.toml").write_text(text)
        assert codes() == expected, text


def test_changed_certificates_are_loaded_again(tmp_path, codes):
    tls = tmp_path / "tls"
    for name in ("ca.pem", "a.pem", "a.key"):
        assert codes() == []
        (tls / name).rename(tls / "aside")
        assert codes() == FAILS
        (tls / "aside").rename(tls / name)
    assert codes() == []
    (tls / "a.key").chmod(0o644)
    assert codes() == FAILS
    shutil.rmtree(tls)
    certificates.make(tls, "a")
    assert codes() == UNKNOWN


UNITS = ["raftd@a", r"raftd-elect@a\x2db", "raftd-replica@d", "raftd-fence@w"]
UNITS = [*(f"{each}.service" for each in UNITS), "raftd.target"]


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(units, "ROOT", tmp_path)
    monkeypatch.setenv("INVOCATION_ID", UNITS[0])
    (tmp_path / "run/systemd/units").mkdir(parents=True)
    for unit in UNITS[:-1]:
        (tmp_path / f"run/systemd/units/invocation:{unit}").symlink_to(unit)
    return tmp_path


def test_only_a_service_in_a_cluster_must_be_enabled(root, monkeypatch):
    assert [each.code for each in enablement.facts(is_alone=False)] == ["unit-not-enabled"]
    assert [*enablement.facts(is_alone=True)] == []
    monkeypatch.setenv("INVOCATION_ID", "of a terminal")
    assert [*enablement.facts(is_alone=False)] == []


@pytest.mark.system
@pytest.mark.skipif(not shutil.which("systemctl"), reason="needs systemctl")
def test_the_finding_agrees_with_systemd_and_its_command_is_the_repair(root):
    def run(script):
        script = script.replace("systemctl", f"systemctl --root={root}")
        return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)

    (lib := root / "lib/systemd/system").mkdir(parents=True)
    (lib / "raftd.target").write_text("[Install]\nWantedBy=multi-user.target\n")
    for unit in UNITS[:-1]:
        (lib / f"{unit.partition('@')[0]}@.service").write_text(
            "[Install]\nWantedBy=raftd.target\n"
        )
    rng = random.Random(0)
    for _ in range(30):
        for unit in rng.choices([*UNITS, "raftd-elect@.service"], k=2):
            run(f"systemctl {rng.choice(['disable', 'mask', 'enable --runtime'])} '{unit}'")
        for is_repaired in (False, True):
            states = {run(f"systemctl is-enabled '{each}'").stdout for each in UNITS}
            found = [*enablement.facts(is_alone=False)]
            assert (not found) == (states == {"enabled\n"}) >= is_repaired, states
            for each in found:
                run(each.command)


@pytest.mark.parametrize("seed", range(5))
async def test_only_a_lasting_block_of_new_connections_is_reported(
    autojump_clock, monkeypatch, nursery, seed
):
    async def connect(_name):
        if network != "works":
            await trio.sleep(rng.choice([0, 5]))
            return "tcp://b:1: connection timed out"
        return None

    async def poll(_peers, names, _timeout):
        return [] if network == "down" else names

    rng, network = random.Random(seed), "works"
    monkeypatch.setattr(new_connections, "poll", poll)
    probes = new_connections.NewConnections(SimpleNamespace(name="a", peers=["b"]), None, connect)
    nursery.start_soon(probes.run)
    for network in ["down", "works"] * 10:  # noqa: B007 - the fakes read it
        for _ in range(rng.randint(2, 60)):
            await trio.sleep(1)
            assert probes.facts() == []
    network = "blocks new connections"
    await trio.sleep(45)
    assert [(each.code, each.subject) for each in probes.facts()] == [("link-blocked", "b")]
    network = "works"
    await trio.sleep(15)
    assert probes.facts() == []
