"""While direct leases exist, the event loop waits for no disk, and never for its log's reader."""

import os
import re
import signal
from contextlib import closing

import pytest

from raftd.varlink.protocol import INTERFACES, interface_text
from tests.bench.stress import loads
from tests.raftd.etcd.clients import with_ports
from tests.support.daemons import guarded_raftd
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.holder import Holder
from tests.support.waiting import wait_until
from tests.system.certified import encrypted, issue


def test_the_loads_call_every_method_except_reseed():
    used = {each.method.removeprefix("org.varlink.") for x in loads.LOADS.values() for each in x}
    methods = {
        f"{interface.rpartition('.')[2]}.{name}"
        for interface in INTERFACES
        for name in re.findall(r"^method (\w+)", interface_text(interface), re.MULTILINE)
    }
    assert methods - used == {"Snapshots.Reseed"}


@pytest.mark.system
def test_no_call_makes_the_loop_wait_for_a_disk(tmp_path):
    with with_ports(Cluster(3, addresses=encrypted(), **STEADY)) as cluster:
        issue(cluster)
        for node in cluster:
            node.program = ["-m", guarded_raftd.__name__]
            node.environment["GUARD_FILE"] = str(tmp_path / node.name)
        leader = cluster.start().wait_for_leader()
        follower, absent = cluster.others(leader)
        loads.fill(leader, scale=60)
        with closing(Holder(follower.socket, "address", ttl_ms=60_000)):
            cluster.wait_until_converged()
            absent.stop()
            for node in (leader, follower):
                (tmp_path / node.name).touch()
                node.signal(signal.SIGHUP)
            for node in (leader, follower):
                loads.run(node, 0, *loads.LOADS)
            absent.start()
            absent.wait_for_log("started")
            (tmp_path / absent.name).touch()
            cluster.wait_until_converged()
            with cluster.others(cluster.wait_for_leader())[0].client() as client:
                client.call("Snapshots.Reseed")
        found = [x for node in cluster for x in re.findall(r"Traceback.*\n(?:  .*\n)*", node.log)]
        assert not found, "".join(dict.fromkeys(found))


@pytest.mark.system
def test_a_log_that_nobody_reads_does_not_block_the_node(tmp_path):
    os.mkfifo(pipe := tmp_path / "log")
    with (
        Cluster(1) as cluster,
        os.fdopen(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "r+b", 0) as log,
    ):
        (node,) = cluster
        node.wrapper = ["sh", "-c", 'exec "$@" 2>"$0"', str(pipe)]
        cluster.start()
        while log.write(b"."):
            pass
        with node.client() as client:
            client.call("Node.Reload")
            client.put("still", "serving", 30_000)
        wait_until(lambda: b"log levels are now" in (log.read() or b""), "the line is written")
