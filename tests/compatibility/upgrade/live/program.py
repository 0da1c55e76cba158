"""A program for an earlier library. It holds a lock, writes and watches until its input ends.

Its arguments are the name of the lock, and the options of the lock in JSON.
It fails if it loses the lock, or if the watch does not deliver each write once and in order.
"""

import itertools
import json
import select
import sys

from raftd.client import CallFailed, Client

name, options = sys.argv[1], json.loads(sys.argv[2])
written, seen = [], []
with (
    Client(timeout=60) as client,
    client.lock(name, **options) as lock,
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
