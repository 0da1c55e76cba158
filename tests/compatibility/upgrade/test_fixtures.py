"""The data directories and backups of earlier releases still work (see scenarios.py)."""

import errno
import itertools
import os
import shutil
from contextlib import closing
from unittest.mock import Mock

import pytest
import trio
from click.testing import CliRunner

from raftd.cli import cli
from raftd.daemon.formats import prepare
from raftd.daemon.reserve import Reserve
from raftd.errors import NoSuchState
from raftd.node.applying import restoring
from raftd.offline.migration import KEPT, KEYS, _Migration, migrate
from raftd.raft.configuration import Configuration
from raftd.state_machine import database, features, formats, sqlite
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.replay import replay
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_hash import context_of
from raftd.storage import backup
from raftd.storage.disk import Disk, DiskFull, StorageFailed
from raftd.workloads.keys import OLD_VOTERS
from tests.compatibility.upgrade.releases import (
    V0_1_0A,
    V0_1_0B,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
)
from tests.compatibility.upgrade.scenarios import SCENARIOS
from tests.compatibility.upgrade.stored import content, keys_in, unpack, upgraded
from tests.support.syncs import Syncs

NEEDS_TLS = {name for name in SCENARIOS if name.endswith("-joined")}
"""live/test_joined_fixtures.py runs these nodes."""


def case(name):
    """One scenario of each release is not long."""
    return pytest.param(name, marks=[] if name.endswith("-young") else [pytest.mark.long])


def raftd(*words):
    result = CliRunner().invoke(cli, list(map(str, words)))
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.parametrize("name", [case(name) for name in SCENARIOS if name not in NEEDS_TLS])
async def test_all_nodes_end_with_the_same_keys_and_hashes(autojump_clock, tmp_path, name):
    expected = unpack(name, tmp_path)
    async with upgraded(tmp_path, expected["members"]) as cluster:
        hosts = cluster.hosts.values()
        for host in hosts:
            assert keys_in(host.directory / "state" / "kv.db") == expected["keys"]
            assert list(host.node.core.state.configuration.voters) == expected["members"]
            assert host.node.feature_level == features.SUPPORTED
            assert host.node.report().problem is None
        assert len({(context_of(h.store).hash, h.store.hash_later()()) for h in hosts}) == 1
        assert (await cluster["node1"].put("last", "again")).existed


@pytest.mark.parametrize(
    ("name", "down"),
    [
        pytest.param(f"{V0_1_0A}-uneven", "node1", marks=pytest.mark.long),
        pytest.param(f"{V0_1_0B}-uneven", "node2", marks=pytest.mark.long),
        (f"{V0_1_0B}-skipped", "node3"),
        (f"{V0_2_0}-uneven", "node4"),
        pytest.param(f"{V0_3_0}-uneven", "node1", marks=pytest.mark.long),
    ],
)
async def test_data_below_the_baseline_accepts_writes_while_a_member_is_down(
    autojump_clock, tmp_path, name, down
):
    expected = unpack(name, tmp_path)
    async with upgraded(tmp_path, expected["members"], down=down) as cluster:
        running = [host for host in cluster.hosts.values() if host.is_up]
        assert len(running) == 2
        for host in running:
            assert keys_in(host.directory / "state" / "kv.db") == expected["keys"]
            assert host.node.feature_level == features.BASELINE
        for host in running:
            assert (await host.put("last", "again")).existed

        await cluster.start(down)
        assert await cluster[down].get("last") == "again"
        await trio.sleep(4)
        hosts = cluster.hosts.values()
        assert len({(context_of(h.store).hash, h.store.hash_later()()) for h in hosts}) == 1


async def test_the_incomplete_history_of_0_1_0a_is_reported_as_trimmed(autojump_clock, tmp_path):
    """A key was deleted after the last put, but the history has no event for that deletion."""
    last_put = max(revision for *_, revision in unpack(f"{V0_1_0A}-young", tmp_path)["keys"])
    async with upgraded(tmp_path, ["node1"]) as cluster:
        host = cluster["node1"]
        answer = host.store.read(commands.encode(queries.Following(b"", True, last_put)))
        assert isinstance(queries.decode_answer(answer), queries.Trimmed)
        entry, _ = await host.node.log_entry(last_put)
        assert (entry.node, entry.what) == ("node1", "put last, 3 bytes")


def restored_keys(directory):
    """Restore the backup of an unpacked fixture, and return the keys of the new node."""
    config = directory / "new.toml"
    members = '[members]\nnew = "tcp://127.0.0.1:1"\n'
    config.write_text(f'data_dir = "{directory}/new"\nallow_plaintext = true\n{members}')
    # Without --force, the command would call ports that other tests may be using.
    options = ("--config", config, "--members", "new=tcp://127.0.0.1:1", "--force")
    raftd("restore", directory / "backup", *options)
    (snapshot,) = (directory / "new" / "snapshots").glob("*.snap")
    return [row for row in keys_in(snapshot) if row[0] != OLD_VOTERS.encode().hex()]


@pytest.mark.parametrize(
    "release", [V0_1_0A, V0_1_0B, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0]
)
def test_a_backup_is_restored(tmp_path, release):
    expected = unpack(f"{release}-uneven", tmp_path)
    assert restored_keys(tmp_path) == expected["backup"]


def test_a_stale_backup_is_recognized_and_restored(tmp_path):
    expected = unpack(f"{V0_7_0}-repaired", tmp_path)
    assert backup.verify(tmp_path / "backup").is_marked_stale
    assert restored_keys(tmp_path) == expected["keys"]


@pytest.mark.parametrize("name", [case(name) for name in SCENARIOS])
def test_the_tools_for_stopped_nodes_read_an_old_directory_and_change_nothing(tmp_path, name):
    expected = unpack(name, tmp_path)
    directory = tmp_path / expected["members"][-1]
    before = content(directory)
    assert "the node can start" in raftd("inspect", directory)
    assert "know" not in raftd("inspect", directory, "--entries", f"1-{2**60}")
    assert "nothing to repair" in raftd("repair", directory)
    raftd("recover", directory, "--to", tmp_path / "recovered")
    assert keys_in(tmp_path / "recovered") == expected["keys"]
    assert content(directory) == before


def keys_after_start(directory):
    """Start as the daemon does, and apply the whole log."""
    prepare(directory, "node1", Reserve(directory))
    disk = Disk.open(directory, name="node1", cluster_id=bytes(16), initial=None)
    with closing(disk), closing(SqliteState(directory / "state")) as state:
        if state.last_applied < disk.snapshot.last_included_index:
            restoring.restore(state, disk.snapshot_file, disk.snapshot.last_included_index)
        replay(state, disk.read, disk.last_index)
        return keys_in(directory / "state" / "kv.db")


@pytest.mark.parametrize("has_state", [True, False])
def test_skipped_commands_stay_skipped_and_their_keys_are_kept(tmp_path, caplog, has_state):
    expected, directory = unpack(f"{V0_1_0B}-skipped", tmp_path), tmp_path / "node1"
    if not has_state:
        shutil.rmtree(directory / "state")
    assert keys_after_start(directory) == expected["keys"]
    shutil.rmtree(directory / "state")
    assert keys_after_start(directory) == expected["keys"]
    assert caplog.text.count(f"raftd restore {directory / KEPT / KEYS}") == 1
    assert keys_in(directory / KEPT / KEYS) == expected["skipped"]
    assert "put last" in raftd("inspect", directory / KEPT, "--entries", "1-30")


async def test_skipped_commands_are_neither_sent_nor_replayed(autojump_clock, tmp_path):
    """Only the snapshot keeps them from being applied, even if their archive was deleted."""
    expected = unpack(f"{V0_1_0B}-skipped", tmp_path)
    directory = tmp_path / "node1"
    prepare(directory, "node1", Reserve(directory))
    last_skipped = max(revision for *_, revision in keys_in(directory / KEPT / KEYS))
    shutil.rmtree(directory / KEPT)
    async with upgraded(tmp_path, expected["members"]) as cluster:
        host = cluster["node1"]
        assert host.disk.first_index == 1
        assert host.node.core.state.log.first_index > last_skipped
        with pytest.raises(NoSuchState):
            async with host.node.state(last_skipped):
                pass


LONG = (f"{V0_1_0A}-restored", f"{V0_1_0A}-returned", f"{V0_1_0B}-skipped", f"{V0_1_0B}-refused")
MIGRATED = [f"{V0_1_0A}-young", *(pytest.param(name, marks=pytest.mark.long) for name in LONG)]


def before_each(patch, action, *functions):
    def wrap(function):
        def wrapped(*args, **keywords):
            action()
            return function(*args, **keywords)

        return wrapped

    for name in functions:
        patch.setattr(os, name, wrap(getattr(os, name)))
    patch.setattr(SqliteState, "apply", wrap(SqliteState.apply))


@pytest.mark.parametrize("name", MIGRATED)
def test_a_migration_survives_a_crash_at_any_step(tmp_path, monkeypatch, name):
    expected, directory = unpack(name, tmp_path), tmp_path / "node1"
    crashes = []

    def crash():
        crashes.append(shutil.copytree(directory, tmp_path / str(len(crashes))))

    with monkeypatch.context() as patch:
        before_each(patch, crash, "fsync", "rename")
        prepare(directory, "node1", Reserve(directory))
    assert len(crashes) > 5
    for crashed in crashes:
        assert keys_after_start(crashed) == expected["keys"], crashed
        if "skipped" in expected:
            assert keys_in(crashed / KEPT / KEYS) == expected["skipped"]


@pytest.mark.parametrize("name", MIGRATED)
def test_a_migration_survives_a_full_disk_at_any_step(tmp_path, monkeypatch, name):
    expected = unpack(name, tmp_path)
    for step in itertools.count():
        directory = shutil.copytree(tmp_path / "node1", tmp_path / str(step))
        left = iter(range(step))

        def use_space(left=left):
            if next(left, None) is None:
                raise OSError(errno.ENOSPC, "No space left on device")

        with monkeypatch.context() as patch:
            before_each(patch, use_space, "fsync", "rename")
            try:
                prepare(directory, "node1", Reserve(directory))
                break
            except (DiskFull, StorageFailed):
                pass
        assert keys_after_start(directory) == expected["keys"], step
    assert step > 5


def test_skipped_commands_are_archived_and_covered_before_the_migration_is_marked(
    tmp_path, monkeypatch
):
    expected, directory = unpack(f"{V0_1_0B}-skipped", tmp_path), tmp_path / "node1"
    syncs = Syncs(monkeypatch, directory)
    renamed = []

    def check(call, path):
        if call != "rename":
            return
        renamed.append(path.name)
        assert not {path, *path.rglob("*")} & syncs.unsynced()
        if path.parent.name == "snapshots":
            assert (directory / KEPT).exists()
            assert syncs.is_synced(directory)
        if path.name == "node-id.tmp":
            assert list(directory.glob("snapshots/*.meta"))

    syncs.before_change = check
    migrate(directory)
    assert renamed[-1] == "node-id.tmp"
    assert keys_in(directory / KEPT / KEYS) == expected["skipped"]


@pytest.mark.parametrize(
    ("name", "state_format"),
    [(f"{V0_1_0A}-young", formats.FIRST_RELEASE), (f"{V0_1_0B}-refused", None)],
)
def test_only_a_state_in_the_old_format_outlives_the_mark_of_a_migration(
    tmp_path, monkeypatch, name, state_format
):
    """After the mark, a start would trust a state in the current format."""
    expected, directory = unpack(name, tmp_path), tmp_path / "node1"
    found = []

    def check(call, path):
        if (call, path.name) == ("rename", "node-id.tmp"):
            found.append(database.format_of(directory / "state" / "kv.db", KeyValueTables()))

    Syncs(monkeypatch, directory).before_change = check
    migrate(directory)
    assert found == [state_format]
    assert keys_after_start(directory) == expected["keys"]


def test_a_resumed_migration_keeps_its_archive(tmp_path):
    expected, directory = unpack(f"{V0_1_0B}-skipped", tmp_path), tmp_path / "node1"
    unmarked = (directory / "node-id").read_bytes()
    migrate(directory)
    (directory / "node-id").write_bytes(unmarked)
    migrate(directory)
    assert keys_in(directory / KEPT / KEYS) == expected["skipped"]


def test_the_archive_of_skipped_commands_includes_the_snapshot(tmp_path):
    """No fixture has both, so this repeats a migration after it has taken its snapshot."""
    unpack(f"{V0_1_0B}-skipped", tmp_path)
    directory = tmp_path / "node1"
    unmarked = (directory / "node-id").read_bytes()
    migrate(directory)
    shutil.rmtree(directory / KEPT)
    (directory / "node-id").write_bytes(unmarked)
    migrate(directory)
    snapshot_files = list((directory / "snapshots").iterdir())
    assert len(snapshot_files) == 2
    for file in snapshot_files:
        assert (directory / KEPT / "snapshots" / file.name).read_bytes() == file.read_bytes()


def test_a_migration_limits_the_write_ahead_log_of_the_rebuilt_state(tmp_path, monkeypatch):
    unpack(f"{V0_1_0A}-young", tmp_path)
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 1)
    monkeypatch.setattr(SqliteState, "checkpoint", checkpoint := Mock())
    migrate(tmp_path / "node1")
    checkpoint.assert_called_with(alone=True)


def test_the_snapshot_of_a_migration_has_the_members_at_its_last_entry():
    initial, applied, later = (Configuration((name,)) for name in ("n1", "n2", "n3"))
    found = Mock()
    found.snapshot.configuration = initial
    found.recovery.log.configurations = [(5, applied), (9, later)]
    for index, members in ((4, initial), (5, applied), (8, applied)):
        machine = Mock(last_applied=index)
        assert _Migration._describe(Mock(_found=found), machine).configuration == members
