"""Measures the successful calls per second while the load grows beyond what a node can serve.

Clients use etcd's Go library, repeat one call, and give up after 5 s. The saturating load is the
fewest clients that reach 90% of the peak rate. Four times that load should keep 70% of the peak.
"""

import tempfile
from contextlib import closing
from pathlib import Path

from tests.bench import generator
from tests.bench.stress.light import LightClient
from tests.bench.systems import Raftd
from tests.support.daemons.holder import Holder
from tests.support.paths import REPOSITORY

CLIENTS = {
    "list": (1, 4, 16, 64),
    "page": (4, 16, 64, 1024),
    "mutex": (12, 50, 200, 800),
    "get": (64, 256, 1024, 4096),
    "put": (64, 256, 1024, 4096),
}
GOAL = 0.7
ROW = "{:<8}{:>8}{:>10}{:>8}{:>22}"


def measure(directory, source, seconds):
    """Print the results, and return the number of lost leases. Raises generator.Failed."""
    command = generator.command("etcd", REPOSITORY / "build/bench")
    with (
        tempfile.TemporaryDirectory(prefix="raftd-overload-", dir=directory) as top,
        closing(Raftd(Path(top) / "nodes", grpc=True, source=source)) as cluster,
    ):
        cluster.start()
        leader = cluster.leader()
        node, target = cluster.nodes[leader], cluster.grpc_target(leader)
        generator.run(command, target, operations=10_000, size=1000, clients=50, duration="120s")
        options = {"keys": 10, "connections": 16, "timeout": "5s", "duration": f"{seconds}s"}
        print(ROW.format("CALL", "CLIENTS", "OK/S", "ERRORS", "LIGHT GET: P50, MAX"))
        with closing(Holder(node.socket, node.name)) as holder:
            for call, counts in CLIENTS.items():
                rates = []
                for count in counts:
                    warm = "5s" if count == counts[-1] else "2s"
                    with LightClient(node) as light:
                        sample = generator.run(
                            command, target, operation=call, clients=count, warm=warm, **options
                        )
                    rates.append(sample.rate)
                    row = call, count, f"{sample.rate:.1f}", sample.errors, str(light)
                    print(ROW.format(*row), flush=True)
                print(f"{call}: {verdict(counts, rates)}")
            return holder.losses


def verdict(counts, rates):
    if not (peak := max(rates)):
        return "no call succeeded"
    step = next(n for n, rate in enumerate(rates) if rate >= 0.9 * peak) + 1
    if step == len(counts):
        return f"the rate still grows up to {counts[-1]} clients"
    return (
        f"{counts[step - 1]} clients saturate the node, and {counts[step]} keep"
        f" {rates[step] / peak:.0%} of the peak rate (goal: {GOAL:.0%})"
    )
