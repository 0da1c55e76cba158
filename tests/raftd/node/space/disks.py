"""`small_disks`: a cluster in virtual time whose hosts have disks of a given size.

The files are real, and nothing stops them from outgrowing the disk. Instead, each `SmallDisk`
remembers the least free space that it has had, so that tests can show that it was never full.
"""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from raftd import errors
from raftd.node.space.reserve import FileSystem
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import DeletePrefix, Put, Txn
from tests.raftd.node.cluster import running

MIB = 1 << 20
SMALL, LARGE = 2 * MIB, 1000 * MIB
SEGMENT_BYTES = 128 << 10


class SmallDisk:
    def __init__(self, directory, total_bytes):
        self._directory = directory
        self.total_bytes = total_bytes
        self.filler_bytes = 0
        """What other programs have written."""
        self.free_inodes = None
        self.least_free_bytes = total_bytes

    def free_bytes(self):
        used = sum(file.stat().st_size for file in self._directory.rglob("*") if file.is_file())
        free = self.total_bytes - self.filler_bytes - used
        self.least_free_bytes = min(self.least_free_bytes, free)
        return free

    def leave(self, free_bytes):
        """Fill the disk with other files."""
        self.filler_bytes += self.free_bytes() - free_bytes

    def __call__(self, _directory):
        return FileSystem(self.total_bytes, max(0, self.free_bytes()), self.free_inodes)

    def watch(self, host):
        """Also measure when the files are largest: after a snapshot, and during a checkpoint."""
        plain = host.offload

        async def offload(function, *args):
            result = await plain(function, *args)
            if getattr(function, "__name__", "") in {"snapshot", "checkpoint", "restore"}:
                self.free_bytes()
            return result

        host.offload = offload


@asynccontextmanager
async def small_disks(directory, *sizes, **options):
    """Yield the cluster. `cluster.meters` has the disks. A size of None is unknown to its node."""
    names = [f"n{number + 1}" for number in range(len(sizes))]
    sized = zip(names, sizes, strict=True)
    disks = {name: SmallDisk(directory / name, size) for name, size in sized if size is not None}
    options = {"segment_bytes": SEGMENT_BYTES, "snapshot_log_bytes": 8 * SEGMENT_BYTES} | options
    async with running(directory, len(sizes), meters=disks, **options) as cluster:
        for name, disk in disks.items():
            disk.watch(cluster[name])
        await cluster.leader()
        yield cluster
        assert [host.error for host in cluster.hosts.values() if host.error] == []


@asynccontextmanager
async def led_by_n1(directory, *sizes, **options):
    """Like `small_disks`, but the host with the first disk is the leader."""
    async with small_disks(directory, *sizes, priorities={"n1": 2}, **options) as cluster:
        while (leader := await cluster.leader()).name != "n1":
            await leader.node.transfer_leadership("n1", timeout=5)
        yield cluster


async def do(host, command):
    """Return the result of a command, or None if it was refused for lack of space."""
    try:
        applied = await host.node.propose(commands.encode(command), uid=0, timeout=10)
    except errors.NoSpace:
        return None
    result = commands.decode_result(applied)
    assert not isinstance(result, commands.Refused | commands.Invalid), result
    return result


async def accepts_puts(host):
    return await do(host, Put(b"probe", b"")) is not None


async def fill(host, prefix=b"junk/", value_bytes=20_000, lease=0):
    """Put keys until that is refused, also after a pause. Return their number."""
    count = 0
    for _ in range(2):
        while await do(host, Put(b"%s%d" % (prefix, count), bytes(value_bytes), lease)):
            count += 1
            assert count * value_bytes < 16 * MIB, "the puts are never refused"
        await trio.sleep(2)
    return count


async def delete_all(host, prefix=b"junk/"):
    delete = Txn((), (DeletePrefix(prefix, commands.MAX_CHANGES),))
    while (await do(host, delete)).counts[0]:
        pass


async def until_puts_resume(host):
    with trio.fail_after(30):
        while not await accepts_puts(host):  # noqa: ASYNC110 - a client can only try
            await trio.sleep(1)
