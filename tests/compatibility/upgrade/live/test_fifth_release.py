"""Upgrades with what 0.4.0 introduced: sessions that the voters renew directly."""

import subprocess

from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import CURRENT, FIFTH, python
from tests.compatibility.upgrade.scenarios import cluster_of, wait_for_level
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
    with cluster_of(FIFTH, 3).start() as cluster:
        first, second, third = cluster
        wait_for_level(FIFTH, first)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = subprocess.Popen(**python(FIFTH, first, "-c", _HOLDER), **pipes)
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
