"""Clients add one to a number under a lock while daemons fail. The sum must be exact.

    python -m tests.system.locked_increments --rounds 10000

In each round, a client takes the lock, reads the number, and writes the next one with its token.
It never looks whether it still has the lock: only the token protects the number. Each client also
writes the number of its last round, in the same transaction. So a round whose answer was lost is
not counted twice.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Sequence

from raftd.client import Client, Compare, Put
from raftd.errors import CallFailed
from tests.support.daemons.node import Node
from tests.system.soak import surroundings

TIMEOUT = 60.0
LONGEST_S = 22.0
"""Faults may last longer than a lease, so that locks are lost."""
ROUNDS_PER_FAULT = 200
LATE = 0.05
"""Of so many rounds, the write comes when the lock is over, as from a client that was frozen."""


class Worker(threading.Thread):
    """`done` rounds are done. `saw` counts what else has happened."""

    def __init__(self, node: Node, name: str, rounds: int) -> None:
        super().__init__(name=name, daemon=True)
        self.done = 0
        self.saw: Counter[str] = Counter()
        self._node = node
        self._rounds = rounds
        self._dice = random.Random(name)

    def run(self) -> None:
        with Client(self._node.socket, timeout=TIMEOUT) as client:
            while self.done < self._rounds:
                try:
                    self._round(client)
                except CallFailed as error:
                    self.saw[type(error).__name__] += 1
                    time.sleep(0.05)

    def _round(self, client: Client) -> None:
        own = f"last/{self.name}"
        is_late = self._dice.random() < LATE
        with client.lock("sum") as lock:
            self.done = number_at(client, own)
            if self.done == self._rounds:
                return  # the answer to the last write was lost
            total = number_at(client, "sum")
            still_held = Compare("sum", held=lock.token)
            then = [Put("sum", str(total + 1)), Put(own, str(self.done + 1))]
            if not is_late:
                self._write(client, still_held, then)
        if is_late:
            time.sleep(self._dice.random())
            self._write(client, still_held, then)

    def _write(self, client: Client, still_held: Compare, then: Sequence[Put]) -> None:
        if client.txn([still_held], then).succeeded:
            self.done += 1
        else:
            self.saw["late writes refused"] += 1


def number_at(client: Client, key: str) -> int:
    found = client.get(key)
    return 0 if found is None else int(found.value)


def count_exactly(rounds: int, clients: int, seed: int) -> str:
    """Returns a summary. Raises AssertionError if the sum is wrong."""
    faults_done = 0
    with surroundings(3, random.Random(seed), longest_s=LONGEST_S) as (cluster, faults):
        cluster.wait_for_leader()
        nodes = list(cluster)
        shares = [(rounds + each) // clients for each in range(clients)]
        workers = [Worker(nodes[each % 3], f"c{each}", share) for each, share in enumerate(shares)]
        for worker in workers:
            worker.start()
        done = 0
        while done < rounds:
            fault = faults.happen()
            faults_done += 1
            enough = min(done + ROUNDS_PER_FAULT, rounds)
            while done < enough:
                time.sleep(0.1)
                some_work = any(worker.is_alive() for worker in workers)
                done = sum(worker.done for worker in workers)
                assert some_work or done >= enough, "a client has failed"
            print(f"{time.strftime('%H:%M:%S')} {fault}; {done} rounds are done", flush=True)
        cluster.wait_for_leader()
        with Client(nodes[0].socket, timeout=TIMEOUT) as client:
            found = number_at(client, "sum")
    saw = dict(sum((worker.saw for worker in workers), Counter[str]()))
    assert found == rounds, f"{found} instead of {rounds}; {saw}"
    return f"{found} rounds by {clients} clients under {faults_done} faults; {saw}"


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Add one under a lock, while daemons fail.")
    parser.add_argument("--rounds", type=int, default=10_000)
    parser.add_argument("--clients", type=int, default=3)
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the faults")
    options = parser.parse_args(arguments)
    print(f"seed {options.seed}", flush=True)
    print(f"the sum is exact: {count_exactly(options.rounds, options.clients, options.seed)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
