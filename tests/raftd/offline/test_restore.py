"""`raftd restore` makes one new cluster on all hosts, or says what differs."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftd.config import places
from raftd.config.config import load
from raftd.offline.founding import MAX_FIRST_INDEX, first_index
from raftd.offline.sources import BackupSource
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.schema import last_event_id
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import cluster_id
from raftd.storage.disk import Disk
from tests.raftd.offline import node
from tests.raftd.offline.node import LAST, configuration, raftd
from tests.raftd.offline.restoring import next_command, restore, save
from tests.raftd.setup.trial import install_trial

OLD = {f"node{n}": f"tls+tcp://192.0.2.{n}:7001" for n in (1, 2)}
NEW = OLD | {"node3": "tls+tcp://192.0.2.3:7001"}
JOIN = f'join = "{"0" * 32}:9"\n'


@pytest.fixture
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of configurations. Data directories are in `data` beside it."""
    directory = tmp_path / "etc"
    directory.mkdir()
    monkeypatch.setattr(places, "configuration_directory", lambda: directory)
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / "data"))
    return directory


def configure(etc: Path, name: str, members: dict[str, str], settings: str = "") -> Path:
    lines = [settings, "[members]", *(f'{each} = "{url}"' for each, url in members.items())]
    (etc / f"{name}.toml").write_text("\n".join(lines))
    return etc / f"{name}.toml"


@pytest.fixture
def file(directory: Path, tmp_path: Path) -> Path:
    """A backup of n1, up to LAST."""
    assert raftd("recover", directory, "--to", tmp_path / "backup").exit_code == 0
    return tmp_path / "backup"


def test_all_hosts_make_the_same_cluster(file: Path, tmp_path: Path) -> None:
    before = time.time_ns() // 100_000
    command = next_command(restore(file, "--config", configuration(tmp_path, "n1")))
    first = int(command[command.index("--first-index") + 1])
    assert before <= first <= time.time_ns() // 100_000
    for name in ("n2", "n3"):
        done = raftd(*command, "--config", configuration(tmp_path, name))
        assert done.exit_code == 0, done.output
        assert "--first-index" not in done.stdout, "there is nothing to pass on"
    made = [tmp_path / "new" / name for name in ("n1", "n2", "n3")]
    assert len({node.cluster_id(each) for each in made}) == 1
    for each in made:
        assert sorted(path.name for path in each.iterdir()) == sorted(
            ["hard-state", "lock", "node-id", "peers", "snapshots", "wal"]
        )
    disk = Disk.open(made[1], name="n2", cluster_id=bytes(16), initial=node.INITIAL)
    assert disk.identity.cluster_id != bytes(16)
    assert (disk.first_index, disk.last_index) == (first, first - 1)
    assert disk.snapshot_file is not None
    state = SqliteState(tmp_path / "state")
    state.restore(disk.snapshot_file)
    assert (state.began_at, state.last_applied) == (first, first - 1)
    state.close()
    disk.close()


def test_no_lease_of_the_old_cluster_is_left(directory: Path, tmp_path: Path) -> None:
    """And all hosts have the same tables."""
    node.add_lease(directory)
    assert raftd("recover", directory, "--to", tmp_path / "backup").exit_code == 0
    command = next_command(restore(tmp_path / "backup", "--config", configuration(tmp_path, "n1")))
    assert raftd(*command, "--config", configuration(tmp_path, "n2")).exit_code == 0
    hashes = set()
    for name in ("n1", "n2"):
        (snapshot,) = (tmp_path / "new" / name / "snapshots").glob("*.snap")
        state = SqliteState(tmp_path / name)
        state.restore(snapshot)
        assert node.leases(state) == [FOUNDING]
        hashes.add(state.hash_later()())
        state.close()
    assert len(hashes) == 1


def test_a_key_with_a_long_ttl_is_kept_and_the_dropped_keys_are_listed(directory, tmp_path):
    node.add_lease(directory)
    node.add_lease(directory, b"licence", 30 * 86_400_000)
    assert raftd("recover", directory, "--to", tmp_path / "backup").exit_code == 0
    with (tmp_path / "backup").open("rb") as file:
        assert BackupSource(file).has_lasting_leases()
    restored = restore(tmp_path / "backup", "--config", configuration(tmp_path, "n1"))
    digest = node.plan_hash(raftd("recover", directory, "--force").stderr)
    recovered = raftd("recover", directory, "--force", "--yes", digest)
    for done, data in ((restored, tmp_path / "new/n1"), (recovered, directory)):
        assert "Keeping 1 key with more than ten minutes" in done.stdout
        assert "would soon expire:\n  lock\n" in done.stdout
        assert node.value(data, b"licence") == b""


def test_hosts_that_both_choose_an_index_make_different_clusters(
    file: Path, tmp_path: Path
) -> None:
    for name in ("n1", "n2"):
        done = restore(file, "--config", configuration(tmp_path, name))
        assert f"delete {tmp_path}/new/{name}, and run that command here" in done.stdout
    ids = [bytes.fromhex(node.cluster_id(tmp_path / "new" / name)) for name in ("n1", "n2")]
    assert ids[0] != ids[1]
    difference = cluster_id.difference(*ids)
    assert difference is not None
    assert str(cluster_id.first_index(ids[0])) in difference
    assert str(cluster_id.first_index(ids[1])) in difference


def test_another_backup_or_label_makes_another_cluster(
    file: Path, directory: Path, tmp_path: Path
) -> None:
    command = next_command(restore(file, "--config", configuration(tmp_path, "n1")))
    raftd(*command, "--config", configuration(tmp_path, "n2", label="other"))
    disk = node.reopen(directory)
    disk.save(None, [node.put(LAST + 1)])
    disk.close()
    file.unlink()
    raftd("recover", directory, "--to", file)
    raftd(*command, "--config", configuration(tmp_path, "n3"))
    ids = [bytes.fromhex(node.cluster_id(tmp_path / "new" / name)) for name in ("n1", "n2", "n3")]
    assert len(set(ids)) == 3
    for other in ids[1:]:
        assert "from different backups" in str(cluster_id.difference(ids[0], other))


def test_a_first_index_that_raftd_cannot_have_chosen_is_refused(file: Path, tmp_path: Path) -> None:
    config = configuration(tmp_path, "n1")
    for wrong in (LAST + 1, LAST + 10**9 - 1, 2**46 + 1, "x"):
        refused = restore(file, "--config", config, "--first-index", wrong)
        assert refused.exit_code == 64
        assert "--first-index" in refused.stderr
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("last", "seconds", "expected"),
    [
        (60, 1_797_500_000, 17_975_000_000_000),
        (60, 0, 1_000_000_060),
        (17_974_999_999_999, 1_797_500_000, 17_975_999_999_999),
    ],
    ids=["usual", "clock at 1970", "restored a moment ago"],
)
def test_the_first_index_depends_on_the_backup_and_the_time(
    last: int, seconds: int, expected: int
) -> None:
    assert first_index(last, seconds * 10**9) == expected


def test_a_clock_that_is_centuries_ahead_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    """Such an index would not fit into the tables."""
    with pytest.raises(SystemExit):
        first_index(60, 10_000_000_000 * 10**9)
    assert "the clock of this host is wrong" in capsys.readouterr().err


def test_the_largest_first_index_fits_into_the_tables() -> None:
    entries = 10**13
    assert last_event_id(MAX_FIRST_INDEX + entries) < 2**63


def test_a_node_with_data_keeps_them(file: Path, tmp_path: Path) -> None:
    config = configuration(tmp_path, "n1")
    assert restore(file, "--config", config).exit_code == 0
    made = node.cluster_id(tmp_path / "new" / "n1")
    again = restore(file, "--config", config)
    assert again.exit_code == 65
    assert "stop the node and move the directory away" in again.stderr
    assert node.cluster_id(tmp_path / "new" / "n1") == made


def test_a_missing_backup_exits_with_status_64(tmp_path: Path) -> None:
    """The command line is wrong. Status 74 would say that a disk has failed."""
    config = configuration(tmp_path, "n1")
    result = restore(tmp_path / "nope", "--config", config)
    assert (result.exit_code, result.stderr) == (
        64,
        f"error: cannot read {tmp_path}/nope: No such file or directory\n",
    )
    assert restore(config / "nope", "--config", config).exit_code == 64
    result = restore(config, "--config", config)
    assert result.exit_code == 65
    assert "not a complete backup from `raftctl snapshot save`" in result.stderr
    assert not (tmp_path / "new").exists()


def test_after_a_damaged_backup_another_can_be_restored(file: Path, tmp_path: Path) -> None:
    config, whole = configuration(tmp_path, "n1"), file.read_bytes()
    data = bytearray(whole)
    data[5000] ^= 1
    file.write_bytes(data)
    result = restore(file, "--config", config)
    assert result.exit_code == 65
    assert "SHA-256" in result.stderr
    assert not list((tmp_path / "new" / "n1" / "snapshots").iterdir()), "no space is wasted"
    file.write_bytes(whole)
    assert restore(file, "--config", config).exit_code == 0
    node.cluster_id(tmp_path / "new" / "n1")


def test_hosts_with_different_configurations_need_the_members_option(
    etc: Path, tmp_path: Path
) -> None:
    """node3 joined later, and only its own configuration contains it."""
    file, data = save(tmp_path, NEW), tmp_path / "data"
    configure(etc, "node1", OLD)
    configure(etc, "node2", OLD, "priority = 2")
    configure(etc, "node3", NEW, JOIN)
    members = ",".join(f"{name}={url}" for name, url in NEW.items())
    for name, why in (
        ("node1", "lists different members than the backup"),
        ("node2", "lists different members than the backup"),
        ("node3", "is set up to join an existing cluster"),
    ):
        refused = restore(file, "--config", etc / f"{name}.toml")
        assert refused.exit_code == 64, refused.output
        assert refused.stderr == (
            f"error: {etc}/{name}.toml {why}; specify the members with --members NAME=ADDRESS,...,"
            " using the same value on every host\n"
        )
        assert f"Backup         {members}\n" in refused.stdout, "users can copy it"
        assert not (data / name).exists()

    first = restore(file, "--members", members, "--config", etc / "node1.toml")
    for name in ("node2", "node3"):
        done = raftd(*next_command(first), "--config", etc / f"{name}.toml")
        assert done.exit_code == 0, done.output
    for name in NEW:
        config = load(etc / f"{name}.toml")
        assert (config.members, config.join) == (NEW, None)
    assert load(etc / "node2.toml").priority == 2
    assert len({node.cluster_id(data / name) for name in NEW}) == 1


@pytest.mark.system
def test_raftctl_runs_raftd(etc: Path, tmp_path: Path) -> None:
    raftctl = Path(sys.executable).with_name("raftctl")
    if not raftctl.exists():
        pytest.skip("raftctl is not installed beside this Python")
    config = configure(etc, "node1", OLD)
    file = save(tmp_path, {"node1": "tcp://127.0.0.1:1"})
    options = ["--config", config, "--members", "node1=localhost", "--first-index", "9000000000"]
    command = [str(each) for each in (raftctl, "snapshot", "restore", file, *options)]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert load(config).members == {"node1": "tcp://localhost:7001"}
    data = load(config).data_dir
    assert cluster_id.first_index(bytes.fromhex(node.cluster_id(data))) == 9_000_000_000


def test_a_configuration_with_the_right_members_is_not_changed(etc: Path, tmp_path: Path) -> None:
    file, config = save(tmp_path, NEW), configure(etc, "node2", NEW)
    before = config.read_bytes()
    assert restore(file).exit_code == 0
    assert (config.read_bytes(), list(etc.iterdir())) == (before, [config])


def test_the_members_of_a_node_with_data_are_not_changed(etc: Path, tmp_path: Path) -> None:
    file, config = save(tmp_path, NEW), configure(etc, "node1", OLD)
    before = config.read_bytes()
    (tmp_path / "data" / "node1" / "wal").mkdir(parents=True)
    refused = restore(file, "--members", "node1=tls+tcp://192.0.2.9:7001")
    assert (refused.exit_code, config.read_bytes()) == (65, before)


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ("node1", "'node1' is not a valid node; use NAME=ADDRESS"),
        ("node2=tls+tcp://192.0.2.2:1", "node1 is not listed in [members]"),
        ("node1=192.0.2.1,node2=192.0.2.2", "use tls+tcp:// addresses"),
    ],
)
def test_impossible_members_change_nothing(
    etc: Path, tmp_path: Path, members: str, message: str
) -> None:
    file, config = save(tmp_path, NEW), configure(etc, "node1", OLD)
    before = config.read_bytes()
    refused = restore(file, "--members", members)
    assert (refused.exit_code, message in refused.stderr) == (64, True), refused.stderr
    assert config.read_bytes() == before
    assert not (tmp_path / "data").exists()


def test_the_configuration_of_the_trial_node_is_removed(etc: Path, tmp_path: Path) -> None:
    """The host has another one, so nobody needs it."""
    trial, config = install_trial(etc), configure(etc, "node2", NEW)
    done = restore(save(tmp_path, NEW))
    assert done.exit_code == 0, done.output
    assert list(etc.iterdir()) == [config]
    assert not trial.exists()


def test_a_trial_node_can_restore_only_a_single_node(etc: Path, tmp_path: Path) -> None:
    """Each host has the same trial configuration, so each would become node1 of the cluster."""
    trial, file = install_trial(etc), save(tmp_path, NEW)
    for options in ((), ("--members", "node1=tls+tcp://192.0.2.1:1,node2=tls+tcp://192.0.2.2:1")):
        refused = restore(file, *options)
        assert (refused.exit_code, "run `raftd init` first" in refused.stderr) == (64, True)
    single = save(etc, {"node1": "tcp://192.0.2.1:7001"})
    refused = restore(single, "--members", "node1=tls+tcp://192.0.2.1:1")
    assert (refused.exit_code, "run `raftd init` first" in refused.stderr) == (64, True)
    assert restore(single).exit_code == 0
    assert trial.exists()


def test_a_node_cannot_take_the_address_that_another_member_has_in_the_backup(etc, tmp_path):
    swapped = {"node1": OLD["node2"], "node2": OLD["node1"]}
    config = configure(etc, "node1", swapped, "own_keys = true")
    before = config.read_text()
    done = restore(save(tmp_path, OLD))
    assert done.exit_code == 64
    assert "the address of node2 in the backup" in " ".join(done.stderr.split())
    assert config.read_text() == before
