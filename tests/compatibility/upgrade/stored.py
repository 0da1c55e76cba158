"""Unpacks fixtures, runs their nodes in virtual time, and reads the keys in a state."""

import json
import lzma
import subprocess
from contextlib import asynccontextmanager, closing

import trio

from raftd.daemon.formats import prepare
from raftd.daemon.reserve import Reserve
from raftd.node.core import NodeSettings
from raftd.raft.state import Settings
from raftd.state_machine import database
from tests.compatibility.upgrade.make_fixtures import FIXTURES
from tests.compatibility.upgrade.scenarios import row
from tests.raftd.node.cluster import Cluster, Weather, until


def unpack(name, directory):
    """Returns what is expected of it."""
    archive = lzma.decompress((FIXTURES / f"{name}.tar.xz").read_bytes())  # xz may not be installed
    subprocess.run(["tar", "--no-same-owner", "-xm", "-C", directory], input=archive, check=True)
    return json.loads((directory / "expected.json").read_text())


def unpack_with_hosts(name, directory):
    """Like `unpack`, but also create the directories host-NODE with /run and /etc."""
    expected = unpack(name, directory)
    subprocess.run(["tar", "--no-same-owner", "-xmf", "hosts.tar"], cwd=directory, check=True)
    return expected


@asynccontextmanager
async def upgraded(directory, names, *, down=None):
    """Run the nodes, except the one that is `down`, until they have applied the same log."""
    for name in names:
        prepare(directory / name, name, Reserve(directory / name))
    settings = NodeSettings(Settings(), check_interval=0.3)
    running = [name for name in names if name != down]
    async with trio.open_nursery() as nursery:
        cluster = Cluster(directory, nursery, names, settings, 2 << 20, Weather())
        # The first node comes last. So one with a snapshot leads, and has to send it.
        await cluster.start(*running[-2:])
        await cluster.leader()
        for name in running[:-2]:
            await cluster.start(name)
        leader = await cluster.leader()
        hosts = [cluster[name] for name in running]
        await trio.sleep(4)
        log = leader.node.core.state.log
        await until(lambda: all(host.node.applied_index == log.last_index for host in hosts))
        yield cluster
        nursery.cancel_scope.cancel()


def keys_in(file):
    """The keys in a state, a snapshot or a backup."""
    query = "SELECT items.key, value, id >> 16 FROM items JOIN events ON id = event ORDER BY 1"
    with closing(database.connect(file, mode="ro")) as connection:
        return [row(*each) for each in connection.execute(query)]


def content(directory):
    """All files that contain data, unlike the lock, the reserve and SQLite's shared memory."""
    files = filter(lambda path: path.is_file(), directory.rglob("*"))
    without_data = {"lock", "reserve", "kv.db-shm"}
    return {file: file.read_bytes() for file in files if file.name not in without_data}
