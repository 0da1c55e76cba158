"""Debian's own services, and checks of where an elected service runs."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

SERVICES = {
    # unit: its main process, and a command that succeeds where it works
    "nginx": ("nginx", "curl -sf -m 5 http://192.0.2.10/"),
    "haproxy": ("haproxy", "curl -sf -m 5 http://localhost:8080/"),
    "postgresql": ("postgres", "pg_isready"),
    "redis-server": ("redis-server", "redis-cli ping"),
    "postfix": ("master", "curl -s -m 5 -X NOOP smtp://localhost/ | grep ^250"),
    "cron": ("cron", "pgrep -x cron"),
}
UNITS = " ".join(SERVICES)


def has_processes(host, unit):
    """Return whether the unit, or an instance in the slice of its template, has processes."""
    groups = (f"{unit}.service", "system-{}.slice".format(unit.replace("-", r"\x2d")))
    return any(map(host.has_processes, groups))


@contextmanager
def never_twice(hosts, *units):
    """Fail if one of the units runs on two hosts at once during the block, or does not move."""
    seen, twice, done = set(), set(), threading.Event()

    def watch():
        while not done.wait(0.05):
            for unit in units:
                nodes = [node for node in hosts if has_processes(hosts[node], unit)]
                seen.update((unit, node) for node in nodes)
                if len(nodes) > 1 and has_processes(hosts[nodes[0]], unit):  # not just moved
                    twice.add((unit, *nodes))

    with ThreadPoolExecutor() as pool:
        watcher = pool.submit(watch)
        try:
            yield
        finally:
            done.set()
        watcher.result()
    assert not twice, f"running on several hosts: {twice}"
    assert all(sum(each == unit for each, _ in seen) > 1 for unit in units), (
        f"not all moved: {seen}"
    )


def holder(hosts, unit, *, other_than="none"):
    """Wait until `raftctl units` reports a holder and the service works there, and return it."""
    asked = hosts["node2" if other_than == "node1" else "node1"]
    line = f"^{unit}(.service)? +node. +runs  "
    script = f"raftctl units | grep -E '{line}' | grep -v '{other_than}  runs'"
    node = asked.until(f"{script} || ! sleep 0.5", 120).split()[1]
    if unit in SERVICES:
        hosts[node].until(SERVICES[unit][1])
    return node
