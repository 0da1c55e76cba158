"""`compare(plan, say)`: makes all measurements in a limited time, and returns the results."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from tests.bench import events, generator
from tests.bench.etcd import Etcd
from tests.bench.results import Results, describe_machine
from tests.bench.rounds import Rounds
from tests.bench.scenarios import (
    LARGE,
    LEASES,
    SCENARIOS,
    SIZES,
    SMALL,
    WATCHERS,
    WINDOW,
    Scenario,
)
from tests.bench.systems import NODES, Cluster, Raftd

RESTART_KEYS = 100_000
WHOLE_LOG = {"snapshot_log_bytes": 1 << 34}
"""Without a snapshot, a restarted node finds every entry in its log."""
MIN_RESTART_S = 20
STATUS_CALLS = 15
FAILOVERS = 5
LEASES_S = 15.0
"""The TTL of each lease, and how long the cost of all is measured."""
EVENTS = ("failover", "status", "leases", "restart")


class Plan(msgspec.Struct, frozen=True):
    """What to measure. `only` has names of scenarios and of EVENTS; if empty, everything. Times are
    in seconds."""

    only: Sequence[str] = ()
    quick: bool = False
    rounds: int = 5
    seconds: float = 2.0
    entries: int = 100_000
    limit: float = 1200.0
    history_bytes: int = 16 << 20
    """Recent changes may take four times as much, so the history has the default's 64 MiB."""
    with_etcd: bool = True
    source: Path | None = None
    against: Path | None = None
    directory: Path = Path("/var/tmp")
    """It must be on the disk that you want to measure."""
    build: Path = Path("build/bench")

    def wants(self, event: str) -> bool:
        return event in self.only if self.only else not self.quick

    @property
    def scenarios(self) -> list[Scenario]:
        if self.only:
            return [each for each in SCENARIOS if each.name in self.only]
        return [each for each in SCENARIOS if each.headline or not self.quick]


def compare(plan: Plan, say: Callable[[str], None]) -> Results:
    """Raises generator.Failed, or AssertionError if a cluster does not work."""
    directory = Path(tempfile.mkdtemp(prefix="raftd-bench-", dir=plan.directory))
    try:
        run = _Run(plan, directory, say)
        run.speeds()
        for event in EVENTS:
            if plan.wants(event):
                getattr(run, event)()
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    run.found.seconds = time.monotonic() - run.begin
    return run.found


class _Run:
    def __init__(self, plan: Plan, directory: Path, say: Callable[[str], None]) -> None:
        self.begin = time.monotonic()
        self.found = Results(describe_machine(plan.directory))
        self._plan = plan
        self._directory = directory
        self._say = say
        self._clusters_made = 0
        self._commands = {"raftd": generator.command("raftd", plan.build)}
        if plan.against:
            self._commands["other"] = self._commands["raftd"]
        if plan.with_etcd:
            try:
                self._commands["etcd"] = generator.command("etcd", plan.build)
            except generator.Failed as error:
                self.found.left_out.append(f"etcd: {error}")

    def _make(self, system: str, **settings: Any) -> Cluster:
        """A new cluster that is not started yet. `settings` are for raftd only."""
        self._clusters_made += 1
        directory = self._directory / str(self._clusters_made)
        if system == "etcd":
            return Etcd(directory, tls=settings.get("addresses") == "tls")
        source = self._plan.against if system == "other" else self._plan.source
        if str(source) in {"ipc", "tls"}:
            return Raftd(directory, name=system, **settings | {"addresses": str(source)})
        return Raftd(directory, name=system, source=source, **settings)

    def _deadline(self, share: float) -> float:
        """The time at which `share` of the run's time is over."""
        return self.begin + share * self._plan.limit

    def speeds(self) -> None:
        """The rows for gRPC have clusters of their own, because the port costs memory."""
        groups: dict[str, list[Scenario]] = {}
        for each in self._plan.scenarios:
            if each.watchers and not shutil.which("go"):
                self.found.left_out.append(f"{each.name}: Go is missing")
            elif each.grpc and "etcd" not in self._commands:
                self.found.left_out.append(f"{each.name}: it needs etcd's generator")
            else:
                groups.setdefault(" TLS" if each.tls else " gRPC" * each.grpc, []).append(each)
        for kind, scenarios in groups.items():
            with ExitStack() as stack:
                clusters = self._start(stack, scenarios)
                deadline = self._deadline(0.85)
                rounds = Rounds(clusters, self._commands, self.found, deadline, self._say)
                if not kind:
                    rounds.idle()
                self._say(f"filling the history{kind}")
                rounds.fill_history(self._plan.history_bytes)
                for size, trims in ((SMALL, False), (LARGE, True), (LARGE, False)):
                    if some := [
                        each for each in scenarios if (each.size, each.trims) == (size, trims)
                    ]:
                        self._take(rounds, some, SIZES[size] + kind)

    def _start(self, stack, scenarios):
        # The last connections may still be closing.
        limits = {"connections": 4 * WATCHERS, "history_bytes": self._plan.history_bytes}
        addresses, clusters = "tls" if scenarios[0].tls else "tcp", []
        for system in self._commands:
            if system != "other" or not all(each.grpc for each in scenarios):
                grpc = system == "raftd" and any(each.grpc for each in scenarios)
                clusters.append(self._make(system, limits=limits, addresses=addresses, grpc=grpc))
                stack.callback(clusters[-1].close)
                clusters[-1].start()
        return clusters

    def _take(self, rounds, scenarios, values):
        plan = self._plan
        self._say(f"values of {values}")
        if any(each.operation == "get" for each in scenarios):
            rounds.fill(scenarios[0].size)
        if headline := [each for each in scenarios if each.headline or plan.only]:
            rounds.take(headline, plan.rounds, plan.seconds)
        if rest := [each for each in scenarios if each not in headline]:
            rounds.take(rest, min(3, plan.rounds), plan.seconds * 0.5)
        if not scenarios[0].trims:
            rounds.remember_memory(values)

    def failover(self) -> None:
        for system in self._commands:
            self._say(f"failover of {system}")
            cluster = self._make(system)
            try:
                cluster.start()
                times = self.found.failover_s.setdefault(system, [])
                while len(times) < FAILOVERS and time.monotonic() < self._deadline(0.9):
                    times.append(events.failover(cluster, NODES))
            finally:
                cluster.close()

    def status(self) -> None:
        self._say("raftctl status")
        cluster = self._make("raftd")
        try:
            cluster.start()
            socket = Path(cluster.target(0))
            self.found.status_s, self.found.status_cpu_s = events.status_times(socket, STATUS_CALLS)
        finally:
            cluster.close()

    def leases(self) -> None:
        """The clients of raftd have sessions, each with its own connection. Those of etcd share one
        connection to each node, and its library sends their keep-alives."""
        for system, command in self._commands.items():
            self._say(f"{LEASES:,} leases of {system}")
            cluster = self._make(system, limits={"connections": LEASES})
            try:
                cluster.start()
                sample = generator.run(
                    command,
                    ",".join(map(cluster.target, range(NODES))),
                    clients=0,
                    connections=NODES,
                    leases=LEASES,
                    duration=f"{LEASES_S}s",
                    pids=",".join(map(str, cluster.pids())),
                )
                self.found.lease_cores[system] = sum(sample.server_cpu_s) / sample.seconds
            except generator.Failed as error:
                self.found.left_out.append(f"{LEASES:,} leases of {system}: {error}")
            finally:
                cluster.close()

    def restart(self) -> None:
        """Half of the remaining time is used to fill the logs."""
        for number, (system, command) in enumerate(self._commands.items()):
            left = (self._deadline(1.0) - time.monotonic()) / (len(self._commands) - number)
            if left < MIN_RESTART_S:
                self.found.left_out.append(f"restart of {system}: no time")
                continue
            self._say(f"restart of {system} with {self._plan.entries:,} entries")
            cluster = self._make(system, limits=WHOLE_LOG)
            try:
                cluster.start()
                entries = generator.run(
                    command,
                    cluster.target(cluster.leader()),
                    operation="put",
                    pipeline=WINDOW,
                    connections=1,
                    keys=RESTART_KEYS,
                    operations=self._plan.entries,
                    duration=f"{left / 2:.0f}s",
                ).operations
                for rebuild in (False, True):
                    done = events.restart(cluster, entries, rebuild=rebuild)
                    if done:
                        self.found.restarts.append(done)
            finally:
                cluster.close()
