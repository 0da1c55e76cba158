"""Three nodes verify 1 GiB each at the same time, and no lease may be lost.

    python -m tests.system.large_verification --mib 1024

Each node has one session with a TTL of 3 seconds, and one lease that the leader renews. Prints how
long the verifications took, and the slowest write during them.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from raftd.client import Client
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node

VALUE_BYTES = 512 << 10
SMALL_WRITES = 5000
TTL_S = 3.0


def start_verification(node: Node) -> subprocess.Popen[bytes]:
    raftctl = Path(sys.executable).with_name("raftctl")
    command = [raftctl, "--socket", node.socket, "log", "verify", "-o", "json"]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def fill(client: Client, mib: int) -> None:
    for number in range(SMALL_WRITES):
        client.put(f"small/{number}", "value")
    for number in range((mib << 20) // VALUE_BYTES):
        client.put(f"large/{number % 100}", os.urandom(VALUE_BYTES))


def verify_under_leases(cluster: Cluster, stack: ExitStack) -> None:
    """Raises SessionLost or LeaseLost."""
    clients = [stack.enter_context(Client(node.socket)) for node in cluster]
    sessions = [stack.enter_context(client.session(ttl=TTL_S)) for client in clients]
    leases = [client.lease(TTL_S) for client in clients]
    term = cluster["node1"].status()["term"]
    began = time.monotonic()
    commands = [start_verification(node) for node in cluster]
    slowest_s = 0.0
    while any(command.poll() is None for command in commands):
        for client, session, lease in zip(clients, sessions, leases, strict=True):
            session.check()
            lease.keep_alive()
            sent = time.monotonic()
            client.put("probe", "value")
            slowest_s = max(slowest_s, time.monotonic() - sent)
        time.sleep(0.1)
    elapsed_s = time.monotonic() - began
    for command in commands:
        result = json.loads(command.communicate()[0])
        assert command.returncode == 0, result
        print(f"verified {result['size_bytes'] >> 20} MiB")
    elections = cluster["node1"].status()["term"] - term
    print(
        f"no lease was lost in {elapsed_s:.1f} s; {elections} elections; the slowest write took"
        f" {slowest_s * 1000:.0f} ms"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="the size of each node's log")
    mib = parser.parse_args().mib
    limits = {"snapshot_log_bytes": 4 * mib << 20}
    with Cluster(3, limits=limits, log="info").start() as cluster, ExitStack() as stack:
        with Client(cluster.wait_for_leader().socket, timeout=60) as client:
            fill(client, mib)
        cluster.wait_until_converged()
        verify_under_leases(cluster, stack)


if __name__ == "__main__":
    main()
