"""A client that watches keys is paused while much is written.

    python -m tests.system.watching --megabytes 1000

It must get each revision once, or learn that its history was trimmed, and the node's memory must
not grow with what the client has not read.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftd.client import Change, Client
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node

SIZE = 100_000
WARM_UP_MB = 200
"""After these, the node has made its first snapshots and checkpoints, and its caches are full."""
MOST_MIB = 10.0
"""By so much the node may grow while the watcher does not read."""


def resident_mib(node: Node) -> float:
    return int(Path(f"/proc/{node.pid}/statm").read_text().split()[1]) * 4096 / (1 << 20)


def write(client: Client, megabytes: int) -> list[int]:
    value = b"v" * SIZE
    return [client.put(f"k{number % 50}", value).revision for number in range(megabytes * 10)]


def pause_while_writing(megabytes: int) -> tuple[list[int], list[Change], float]:
    """The revisions that were written, what the watcher got, and how many MiB the node grew by."""
    with Cluster(1).start() as cluster:
        node = cluster.wait_for_leader()
        with (
            Client(node.socket, timeout=20) as client,
            client.watch("k", prefix=True) as watch,
        ):
            for _ in range(WARM_UP_MB):
                _read(watch, write(client, 1)[-1])
            before = resident_mib(node)
            written = write(client, megabytes)
            grown = resident_mib(node) - before
            return written, _read(watch, written[-1]), grown


def _read(watch: Iterator[Change], revision: int) -> list[Change]:
    """Everything up to this revision."""
    found = [next(watch)]
    while found[-1].revision < revision:
        found.append(next(watch))
    return found


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Pause a watcher while much is written.")
    parser.add_argument("--megabytes", type=int, default=30)
    options = parser.parse_args(arguments)
    written, found, grown = pause_while_writing(options.megabytes)
    trimmed = [change for change in found if change.resync]
    each_once = [change.revision for change in found] == written
    assert each_once or trimmed, "revisions are missing"
    assert grown < MOST_MIB, f"the node's memory grew by {grown:.1f} MiB"
    print(
        f"{options.megabytes} MB were written: the watcher got"
        f" {'each revision once' if each_once else 'a resync, because its history was trimmed'};"
        f" the node's memory grew by {grown:.1f} MiB"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
