"""Power failures of all three hosts, and failing file systems, under load. Nothing may be lost.

    python -m tests.system.power --count 20
    python -m tests.system.power --count 50 --full-speed --clients 24
    python -m tests.system.power --keys 1000000     # how long one node takes to start afterwards

Each node has its own disk: ext4 in a file. It is shut down without its journal, so everything that
was not synced is lost. Before that, the kernel has written some pages of the state's files, in any
order. A power failure also kills the daemons. When only the file system fails, the daemons see it,
and the machine keeps its boot id. Needs root. The exit status is 1 if anything acknowledged is
lost."""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import fcntl
import os
import random
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.support.daemons.client import CallError, NoAnswer, NoConnection, encode
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.load import WRITES, Load, assert_all_there, assert_linearizable, summary
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.system.small_disk import mounted

DISK_MB = 512
WRITES_BETWEEN = 100
PIPELINED = 500
_EXT4_IOC_SHUTDOWN = 0x8004587D
_WITHOUT_JOURNAL = 2
_WRITE_NOW = 7  # SYNC_FILE_RANGE_WAIT_BEFORE | WRITE | WAIT_AFTER
_PAGE = 4096
_LIMITS = {"segment_bytes": 4 << 20, "snapshot_log_bytes": 16 << 20}
_libc = ctypes.CDLL(None, use_errno=True)


def lose_power(count: int, clients: int = 8, seed: int = 0, *, full_speed: bool = False) -> str:
    """Cause `count` power failures, and as many failures of file systems. Returns a summary. Raises
    AssertionError if anything was lost. At `full_speed`, the clients never pause, and there are
    only power failures."""
    dice = random.Random(seed)
    recorder = Recorder()
    with Cluster(3, log="info", limits=_LIMITS) as cluster:
        for node in cluster:
            cluster.belongings.enter_context(mounted("ext4", node.data, DISK_MB, journal=True))
        cluster.start()
        for number in range(0, 2 * count, 2 if full_speed else 1):
            is_cut = number % 2 == 0
            with (
                Load(
                    list(cluster),
                    recorder=recorder,
                    clients=clients,
                    keys=0,
                    kinds=WRITES,
                    pause_s=0.0 if full_speed else 0.02,
                    prefix=f"{number}.",
                ) as load,
                _large_values(cluster, dice.randrange(1 << 30)),
            ):
                load.wait_for_acknowledged(dice.randrange(20, WRITES_BETWEEN))
                for node in cluster:
                    _write_some(node, dice)
                    shut_down(node)
                if not is_cut:
                    time.sleep(1)  # until the daemons notice the failed disk, and end
                for node in cluster:
                    node.kill()
            for node in cluster:
                mount_again(node)
            cluster.start()
            assert_all_there(cluster, recorder.operations())
            print(
                f"{'power cut' if is_cut else 'remount'} {number // 2 + 1}: all there", flush=True
            )
        operations = recorder.operations()
        assert_linearizable(operations)
    return f"{count} power cuts and {0 if full_speed else count} remounts; {summary(operations)}"


@contextlib.contextmanager
def _large_values(cluster: Cluster, seed: int) -> Iterator[None]:
    """Write large values, so that there are checkpoints and snapshots at any time."""
    done = threading.Event()

    def write() -> None:
        dice = random.Random(seed)
        while not done.wait(0.01):
            node = dice.choice(list(cluster))
            with contextlib.suppress(NoConnection, NoAnswer, CallError), node.client(2) as client:
                while not done.is_set():
                    client.put(f"large/{dice.randrange(200)}", "x" * dice.randrange(100_000), 1000)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def write_early(file: Path, offset: int, size: int) -> None:
    """Make the kernel write only this part of a file, as it may do at any time."""
    handle = os.open(file, os.O_RDWR)
    try:
        done = _libc.sync_file_range(
            handle, ctypes.c_int64(offset), ctypes.c_int64(size), _WRITE_NOW
        )
        assert done == 0, os.strerror(ctypes.get_errno())
    finally:
        os.close(handle)


def _write_some(node: Node, dice: random.Random) -> None:
    """Write a few pages of the state's files."""
    for file in (node.data / "state").glob("kv.db*"):
        pages = max(1, file.stat().st_size // _PAGE)
        for _ in range(dice.randrange(4)):
            write_early(file, dice.randrange(pages) * _PAGE, dice.choice((1, 8, 64)) * _PAGE)


def shut_down(node: Node) -> None:
    """Make the node's file system fail, which loses everything that was not synced."""
    handle = os.open(node.data, os.O_RDONLY)
    try:
        fcntl.ioctl(handle, _EXT4_IOC_SHUTDOWN, struct.pack("I", _WITHOUT_JOURNAL))
    finally:
        os.close(handle)


def mount_again(node: Node) -> None:
    subprocess.run(["umount", str(node.data)], check=True)
    image = node.data.with_suffix(".img")
    subprocess.run(["mount", "-o", "loop", str(image), str(node.data)], check=True)


def time_to_start(keys: int) -> str:
    """The time from a start after a power failure to the first linearizable read."""
    with Cluster(1, log="info", limits={}) as cluster:
        node = cluster["node1"]
        cluster.belongings.enter_context(mounted("ext4", node.data, 4096, journal=True))
        cluster.start()
        with node.client(60) as client:
            for number in range(keys):
                client.send("KV.Put", key=encode(f"key{number:08}"), value=encode("x" * 128))
                if number >= PIPELINED:
                    client.receive()
            for _ in range(min(keys, PIPELINED)):
                client.receive()
        shut_down(node)
        node.kill()
        mount_again(node)
        Path("/proc/sys/vm/drop_caches").write_text("3")
        began = time.monotonic()
        node.start()
        node.wait_until_up()
        up = time.monotonic() - began
        cluster.wait_until_writable(node)
        with node.client(60) as client:
            assert client.get(f"key{keys - 1:08}") == "x" * 128
        total = time.monotonic() - began
    return f"{keys} keys: the socket answers after {up:.1f} s, a read after {total:.1f} s"


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Cut the power under writes; lose nothing.")
    parser.add_argument("--count", type=int, default=20, help="how many cuts, and remounts (20)")
    parser.add_argument("--clients", type=int, default=8, help="how many clients write (8)")
    parser.add_argument("--seed", type=int, default=0, help="when, and which pages (0)")
    parser.add_argument("--full-speed", action="store_true", help="no pauses, and no remounts")
    parser.add_argument("--keys", type=int, help="measure a start with so many instead")
    options = parser.parse_args(arguments)
    if options.keys is not None:
        print(time_to_start(options.keys))
        return 0
    done = lose_power(options.count, options.clients, options.seed, full_speed=options.full_speed)
    print(f"nothing was lost: {done}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
