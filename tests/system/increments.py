"""Clients add one to a key by compare-and-set while leaders are killed. The sum must be exact.

    python -m tests.system.increments --count 100000

Each client also writes the number of its last increment, in the same transaction. If the answer to
an attempt is lost, the next attempt shows whether the first one was done. That happens if the
client's own daemon was killed, and for no other reason.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from collections.abc import Sequence

from raftd.client import Client, Compare, Get, Put
from raftd.client.errors import Disconnected
from raftd.errors import CallFailed, OutcomeUnknown
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node

PATIENCE = 600.0
TIMEOUT = 60.0
"""Seconds for a call, so that none ends only because an election takes long."""
LONGEST_PAUSE = 0.5
"""Of a client that has lost against another one. If all tried again at once, most would lose."""


def _work(node: Node, name: str, count: int, unexplained: list[str]) -> None:
    """Add one, `count` times. A comparison that was false has read what the next attempt needs."""
    dice = random.Random(name)
    own = f"last/{name}"
    total = modified = 0
    with Client(node.socket, timeout=TIMEOUT) as client:
        number = 1
        while number <= count:
            compare = [Compare("sum", modified=modified)]
            then = [Put("sum", str(total + 1)), Put(own, str(number))]
            try:
                outcome = client.txn(compare, then, [Get("sum"), Get(own)])
            except CallFailed as error:
                if isinstance(error, OutcomeUnknown) and not isinstance(
                    error.__cause__, Disconnected
                ):
                    unexplained.append(str(error))
                time.sleep(0.05)
                continue
            if outcome.succeeded:
                total, modified = total + 1, outcome.revision
                number += 1
                continue
            found, last = (result.item for result in outcome.results)
            assert found is not None
            total, modified = int(found.value), found.modified
            if last is not None and int(last.value) == number:
                number += 1
            time.sleep(dice.random() * LONGEST_PAUSE)


def _wait(threads: Sequence[threading.Thread], seconds: float) -> None:
    """Until all have ended, or this time is over."""
    end = time.monotonic() + seconds
    for thread in threads:
        thread.join(max(0.0, end - time.monotonic()))


def count_exactly(count: int, clients: int = 6, pause: float = 15.0) -> str:
    """Returns a summary. Raises AssertionError if the sum is wrong, or if a daemon that was running
    did not know the outcome of a write."""
    kills = 0
    unexplained: list[str] = []
    with Cluster(3, log="info").start() as cluster:
        cluster.wait_for_leader()
        nodes = list(cluster)
        shares = [(count + each) // clients for each in range(clients)]
        threads = [
            threading.Thread(
                target=_work, args=(nodes[each % 3], f"c{each}", share, unexplained), daemon=True
            )
            for each, share in enumerate(shares)
        ]
        began = time.monotonic()
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads):
            assert time.monotonic() - began < PATIENCE + count, "it does not end"
            _wait(threads, pause)
            leader = cluster.wait_for_leader()
            leader.kill()
            leader.start()
            leader.wait_until_up()
            kills += 1
            print(f"kill {kills}: {leader.name}, {_sum(cluster)} increments", flush=True)
        found = _sum(cluster)
    assert not unexplained
    assert found == count, f"{found} instead of {count}"
    return f"{found} increments by {clients} clients, {kills} leaders killed"


def _sum(cluster: Cluster) -> int:
    with Client(cluster.wait_for_leader().socket, timeout=20) as client:
        found = client.get("sum")
    return 0 if found is None else int(found.value)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Add one, again and again, while leaders fail.")
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--clients", type=int, default=6)
    options = parser.parse_args(arguments)
    print(f"the sum is exact: {count_exactly(options.count, options.clients)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
