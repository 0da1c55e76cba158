"""Leases survive a rolling upgrade from the previous release."""

import os
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import (
    CURRENT,
    python,
)
from tests.compatibility.upgrade.scenarios import cluster_of, wait_for_level
from tests.support.daemons.client import CallError, NoAnswer, NoConnection
from tests.support.daemons.holder import Holder
from tests.support.waiting import EXPIRY_PATIENCE_S, wait_until

_HOLDER = """
import sys, time
from raftd.client import Client

with Client(timeout=60) as client, client.lock("app", ttl=10) as lock:
    for _ in sys.stdin:
        before = lock.until
        while lock.until <= before:
            lock.check()
            time.sleep(0.1)
        print("renewed", flush=True)
"""


def test_old_and_new_voters_renew_a_direct_lease_and_let_it_expire():
    with cluster_of(PREVIOUS, 3).start() as cluster:
        first, second, third = cluster
        wait_for_level(PREVIOUS, first)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = subprocess.Popen(**python(PREVIOUS, first, "-c", _HOLDER), **pipes)
        cluster.belongings.enter_context(holder)
        cluster.belongings.callback(holder.kill)

        def wait_for_renewal():
            print(file=holder.stdin, flush=True)
            assert holder.stdout.readline() == "renewed\n"

        def leases():
            with second.client() as client:
                return despite_elections(client.call, "Leases.List")["leases"]

        wait_for_renewal()
        assert [each["direct"] for each in leases()] == [True]
        for node in (second, third):
            restart(cluster, node, CURRENT)
        wait_for_renewal()  # The old node now needs a new voter for its majority.

        first.kill()
        holder.kill()
        wait_until(lambda: not leases(), "the lease expires", EXPIRY_PATIENCE_S)


def test_a_rolling_upgrade_under_load_loses_no_lease():
    """Set UPGRADE_TTL_MS=2400 on an idle machine. The default survives a stall of the tests."""
    ttl_ms = int(os.environ.get("UPGRADE_TTL_MS", "10000"))
    with (
        cluster_of(PREVIOUS, 3).start() as cluster,
        ThreadPoolExecutor(6) as pool,
        ExitStack() as end,
    ):
        for node in cluster:
            wait_for_level(PREVIOUS, node)
        holders = [end.enter_context(closing(Holder(x.socket, x.name, ttl_ms))) for x in cluster]
        is_over, done = threading.Event(), Counter()
        end.callback(is_over.set)

        def load(node):
            while not is_over.wait(0.05):
                with suppress(CallError, NoAnswer, NoConnection), node.client() as client:
                    while not is_over.is_set():
                        client.put(node.name, "x", 5000)
                        done[node.name] += 1

        for node in [*cluster, *cluster]:
            pool.submit(load, node)
        for node in cluster:
            restart(cluster, node, CURRENT)
            done.clear()
            wait_until(lambda: all(done[x.name] > 200 for x in cluster), "all nodes take writes")
        wait_until(lambda: (node.status() or {}).get("grace_ms") == 0, "the grace period ends")
        assert [each.losses for each in holders] == [0, 0, 0]
