"""Sessions of programs while nodes are restarted and hosts are partitioned."""

from __future__ import annotations

import subprocess
import sys

import pytest

from raftd.client import Client, SessionLost
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.processes import locked_kib
from tests.support.waiting import EXPIRY_PATIENCE_S, PATIENCE_S, wait_until
from tests.system.partitions import partitionable_cluster

PROGRAM = """
import sys
from raftd.client import Client
with Client(sys.argv[1], timeout=20) as client, client.session() as session:
    client.put("here", "yes", lease=session)
    print("ready", flush=True)
    session.wait(600)
"""


def program(node: Node) -> subprocess.Popen[bytes]:
    """A program with a session, whose key is `here`."""
    return subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(node.socket)], cwd=REPOSITORY, stdout=subprocess.PIPE
    )


def test_a_session_survives_restarts_of_its_daemon_and_ends_with_its_program() -> None:
    with Cluster(3) as cluster:
        leader = cluster.start().wait_for_leader()
        node = cluster.others(leader)[0]
        with Client(node.socket, timeout=20) as client:
            node.stop()
            cluster.start()
            client.put("no", "direct lease")
            assert not any(locked_kib(each.pid) for each in cluster)
            with client.session() as session:
                client.put("mine", "yes", lease=session)
                for end in (node.stop, node.kill):
                    end()
                    node.start()
                    before = session.until
                    while session.until == before:
                        session.wait(0.1)  # raises SessionLost if it cannot be resumed in time
                    wait_until(lambda: all(locked_kib(x.pid) for x in cluster), "memory is locked")
                with program(node) as other:
                    assert other.stdout is not None
                    assert other.stdout.readline() == b"ready\n"
                    other.kill()
                wait_until(lambda: client.get("here") is None, "its key is deleted")
                deleted = next(client.history("here"))
                assert deleted.node == node.name, "the leader has ended it, and nobody revoked it"
                assert client.get("mine") is not None
            assert client.get("mine") is None


def test_a_partitioned_program_loses_its_session_before_its_keys_are_deleted() -> None:
    with partitionable_cluster() as (cluster, network):
        leader = cluster.wait_for_leader()
        node = cluster.others(leader)[0]
        with (
            Client(leader.socket, timeout=PATIENCE_S) as witness,
            Client(node.socket, timeout=PATIENCE_S) as client,
            client.session() as session,
        ):
            client.put("mine", "yes", lease=session)
            network.isolate(node.name)
            with pytest.raises(SessionLost, match="could not keep it alive for 14 s"):
                session.wait(60)
            assert witness.get("mine") is not None
            wait_until(
                lambda: witness.get("mine") is None, "the leader ends the lease", EXPIRY_PATIENCE_S
            )
            network.heal()
