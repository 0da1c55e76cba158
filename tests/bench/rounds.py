"""`Rounds`: measures each scenario on one system after the other, and repeats this in rounds.

Both clusters run all the time. While one is measured, the other costs what an idle cluster costs,
which is measured too. So other load on the machine affects both systems within seconds.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext

from raftd.node.admin.trimming import RECENT_FACTOR
from raftd.state_machine.kv.history import EVENT_BYTES
from tests.bench import generator
from tests.bench.generator import Sample
from tests.bench.profiles import Profiles
from tests.bench.results import MemoryRow, Results, Row
from tests.bench.scenarios import KEYS, SMALL, WINDOW, Scenario
from tests.bench.systems import Cluster
from tests.support.processes import cpu_seconds, memory

IDLE_S = 3.0
FILL_S = 60
WARM_S = 0.3


class Rounds:
    """`say` gets a line about each round. A measurement starts only if it can end by `deadline`."""

    def __init__(
        self,
        clusters: Sequence[Cluster],
        commands: Mapping[str, Sequence[str]],
        results: Results,
        deadline: float,
        say: Callable[[str], None],
        profiles: Profiles | None = None,
    ) -> None:
        """`commands` has the generator for each system. `deadline` is a time of
        time.monotonic()."""
        self._clusters = clusters
        self._commands = commands
        self._results = results
        self._deadline = deadline
        self._say = say
        self._profiles = profiles

    def idle(self) -> None:
        """Measure the cost of idle clusters."""
        before = [sum(map(cpu_seconds, each.pids())) for each in self._clusters]
        time.sleep(IDLE_S)
        for each, was in zip(self._clusters, before, strict=True):
            now = sum(map(cpu_seconds, each.pids()))
            self._results.idle_cores[each.name] = (now - was) / IDLE_S

    def fill(self, size: int) -> None:
        """Give every key a value of `size` bytes."""
        for cluster in self._clusters:
            self._generate(
                cluster,
                cluster.leader(),
                operation="put",
                pipeline=WINDOW,
                size=size,
                keys=KEYS[size],
                operations=KEYS[size],
                duration=f"{FILL_S}s",
            )

    def fill_history(self, history_bytes):
        """Put until raftd trims its history. etcd keeps all of its own, so it needs no puts."""
        puts = RECENT_FACTOR * history_bytes // (len("key000000000") + SMALL + EVENT_BYTES)
        for cluster in self._clusters:
            if cluster.name != "etcd":
                options = {"pipeline": WINDOW, "operations": puts, "duration": f"{5 * FILL_S}s"}
                if self._generate(cluster, cluster.leader(), **options).operations < puts:
                    self._results.left_out.append(f"a full history for {cluster.name}: no time")

    def take(self, scenarios: Sequence[Scenario], rounds: int, seconds: float) -> None:
        """Each sample takes `seconds`. Reports it if there is only time for fewer rounds."""
        longest = 0.0
        for number in range(rounds):
            begin = time.monotonic()
            if begin + longest > self._deadline:
                self._results.left_out.append(
                    f"{rounds - number} of {rounds} rounds of {scenarios[0].name} to "
                    f"{scenarios[-1].name}: no time"
                )
                return
            for scenario in scenarios:
                # The first one shares the machine with what the last scenario has left to do.
                for cluster in self._clusters[:: -1 if number % 2 else 1]:
                    if scenario.apart and cluster.name != "etcd" and not scenario.grpc:
                        continue
                    leader = cluster.leader()
                    with self._profiling(cluster, leader, scenario):
                        sample = self._measure(cluster, leader, scenario, seconds)
                    row = Row(scenario.name, cluster.name, number, leader, sample)
                    self._results.rows.append(row)
            longest = max(longest, time.monotonic() - begin)
            self._say(f"round {number + 1} of {rounds}: {time.monotonic() - begin:.0f} s")

    def remember_memory(self, after: str) -> None:
        for cluster in self._clusters:
            leader = cluster.pids()[cluster.leader()]
            for pid in cluster.pids():
                now = memory(pid)
                self._results.memory.append(
                    MemoryRow(cluster.name, after, pid == leader, now.peak, now.anonymous)
                )

    def _profiling(self, cluster: Cluster, leader: int, scenario: Scenario):
        if not self._profiles or cluster.name != "raftd":
            return nullcontext()
        pids = cluster.pids()
        roles = {"leader": pids[leader]}
        if scenario.forwarded or scenario.watched_apart:
            roles["follower"] = pids[(leader + 1) % len(pids)]
        return self._profiles.taking(scenario.name, roles)

    def _measure(self, cluster: Cluster, leader: int, scenario: Scenario, seconds: float) -> Sample:
        pids = cluster.pids()
        shape: dict[str, object] = (
            {"pipeline": WINDOW} if scenario.pipelined else {"clients": scenario.clients}
        )
        if not scenario.apart:
            shape["connections"] = 1
        if scenario.watchers:
            shape["watchers"] = scenario.watchers
        if scenario.watched_apart:
            shape["watch-at"] = cluster.target((leader + 1) % len(pids))
        if scenario.grpc and cluster.client_keys:
            shape["tls"] = cluster.client_keys
        return self._generate(
            cluster,
            (leader + 1) % len(pids) if scenario.forwarded else leader,
            grpc=scenario.grpc,
            operation=scenario.operation,
            size=scenario.size,
            keys=KEYS[scenario.size],
            warm=f"{min(WARM_S, seconds / 4)}s",
            duration=f"{seconds}s",
            pids=",".join(map(str, pids)),
            **shape,
        )

    def _generate(self, cluster: Cluster, node: int, *, grpc=False, **options: object) -> Sample:
        if grpc:
            return generator.run(self._commands["etcd"], cluster.grpc_target(node), **options)
        return generator.run(self._commands[cluster.name], cluster.target(node), **options)
