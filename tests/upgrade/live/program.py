"""A program for the library of 0.1.0. It holds a lock, writes and watches until its input ends.

It fails if it loses the lock, or if the watch does not deliver each write once and in order.
"""

import itertools
import select
import sys

from raftd.client import CallFailed, Client

name = sys.argv[1]
written, seen = [], []
with (
    Client(timeout=60) as client,
    client.lock(name) as lock,
    client.watch(f"count/{name}") as watch,
):
    changes = iter(watch)
    for number in itertools.count():
        if select.select([sys.stdin], [], [], 0)[0]:
            break
        lock.wait(0.05)
        try:
            client.put(f"count/{name}", str(number))
        except CallFailed:
            continue  # its node has stopped before the answer
        written.append(number)
        while number not in seen:
            seen += [int(event.text) for event in next(changes).events]
        assert seen == sorted(set(seen))
        assert client.get(f"count/{name}").text == str(number)
    lock.check()
assert written
