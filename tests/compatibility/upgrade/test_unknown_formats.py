"""A node exits with status 65 if it finds data of a later release, and leaves it unchanged."""

import shutil
import sqlite3
from contextlib import closing

import pytest
import trio
from click.testing import CliRunner

from raftd.cli import cli
from raftd.offline import founding
from raftd.raft.log import EntryType
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine.state_machine import Command, encode_command
from raftd.storage.backup import Backup
from raftd.storage.disk import Disk
from raftd.storage.files import REAL_FILES
from raftd.wire import record
from tests.compatibility.upgrade.releases import CURRENT, V0_1_0B
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.compatibility.upgrade.stored import content, keys_in, unpack
from tests.raftd.node.cluster import running, until
from tests.raftd.node.lagging import SMALL, grow

pytestmark = pytest.mark.system


@pytest.fixture
def node(tmp_path):
    unpack(f"{V0_1_0B}-young", tmp_path)
    with cluster_of(CURRENT, 1) as cluster:
        shutil.move(tmp_path / "node1", cluster["node1"].data)
        yield cluster["node1"]


def opened(node):
    return closing(Disk.open(node.data, name="node1", cluster_id=bytes(16), initial=None))


def make_newer(state):
    with closing(sqlite3.connect(state)) as connection:
        connection.execute("PRAGMA user_version = 77")
    return state


def newer_state(node):
    """The new number is only in the write-ahead log, as after kill -9."""
    running_state = (node.data / "state").rename(node.directory / "state")
    with closing(sqlite3.connect(running_state / "kv.db")) as connection:
        connection.execute("PRAGMA user_version = 77")
        shutil.copytree(running_state, node.data / "state")


def newer_snapshot(node):
    with opened(node) as disk:
        path = make_newer(shutil.copy(node.data / "state" / "kv.db", disk.snapshot_path()))
        disk.adopt_snapshot(path, SnapshotMetadata(disk.last_index, 1, disk.initial))


def is_refused(*words):
    result = CliRunner().invoke(cli, list(map(str, words)))
    return result.exit_code == 65 and "format 77" in result.output


@pytest.mark.parametrize("change", [newer_state, newer_snapshot])
def test_a_newer_state_or_snapshot_is_refused_and_left_unchanged(node, change):
    change(node)
    before = content(node.data)
    node.start()
    node.wait_for_exit(65)
    assert "format 77" in node.log
    assert "damage" not in node.log
    assert "corrupt" not in node.log
    assert all(is_refused(tool, node.data) for tool in ("inspect", "repair", "recover"))
    assert content(node.data) == before


def test_a_newer_backup_is_not_restored(node, tmp_path):
    about = Backup("ab" * 16, 1, 1, node.settings["members"], "node1", "7.7.0", 0)
    with (tmp_path / "backup").open("wb") as file:
        founding.write_backup(REAL_FILES, make_newer(node.data / "state" / "kv.db"), file, about)
    shutil.rmtree(node.data)
    node.write_config()
    assert is_refused("restore", tmp_path / "backup", "--config", node.config)


def test_a_node_exits_at_a_committed_command_in_an_unknown_format(node):
    before = keys_in(node.data / "state" / "kv.db")
    payload = encode_command(Command(bytes(8), 0, "node1", b"\x91\x77"))
    with opened(node) as disk:
        index = disk.last_index + 1
        disk.save(None, [record.decode(record.encode(index, 1, EntryType.COMMAND, payload, 0))])
    node.start()
    node.wait_for_exit(65)
    assert f"entry {index} has a command in an unknown format" in node.log
    assert keys_in(node.data / "state" / "kv.db") == before


async def test_a_follower_fails_instead_of_installing_a_newer_snapshot(autojump_clock, tmp_path):
    async with running(tmp_path, raft=SMALL, segment_bytes=8192) as cluster:
        leader, (late, _) = await cluster.leader(), await cluster.followers()
        await cluster.crash(late.name)
        await trio.sleep(5)  # until the leader no longer keeps its log for that follower
        await grow(leader, 100)
        leader.store._writer.execute("PRAGMA user_version = 77")
        await leader.node.take_snapshot()
        await cluster.start(late.name)
        await until(lambda: late.error is not None)
        assert "format 77" in repr(late.error)
        assert late.disk.snapshot.last_included_index == 0
