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

from tests.bench import distance, etcd, events, generator, goals
from tests.bench.profiles import Profiles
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
from tests.support.daemons.holder import Holder

RESTART_KEYS = 100_000
WHOLE_LOG = {"snapshot_log_bytes": 1 << 34}
"""Without a snapshot, a restarted node finds every entry in its log."""
MIN_RESTART_S = 20
STATUS_CALLS = 15
FAILOVERS = 5
LEASES_S = 15.0
"""The TTL of each lease, and how long the cost of all is measured."""
EVENTS = ("failover", "status", "leases", "restart")
SELECTIONS = {
    "goals": goals.ROWS,
    "tls": (*(each.name for each in SCENARIOS if each.setting == " TLS"), "failover"),
}
"""Names that select several rows."""


class Plan(msgspec.Struct, frozen=True):
    """What to measure. `only` has names of scenarios and of EVENTS; if empty, everything. Times are
    in seconds."""

    only: Sequence[str] = ()
    quick: bool = False
    rounds: int = 5
    seconds: float = 2.0
    entries: int = 100_000
    limit: float = 1500.0
    history_bytes: int = 16 << 20
    """Recent changes may take four times as much, so the history has the default's 64 MiB."""
    with_etcd: bool = True
    source: Path | None = None
    against: Path | None = None
    directory: Path = Path("/var/tmp")
    """It must be on the disk that you want to measure."""
    build: Path = Path("build/bench")
    profile: bool = False

    def wants(self, event: str) -> bool:
        return event in self.only if self.only else not self.quick

    def stresses(self, scenario: Scenario) -> bool:
        """Whether it gets all rounds, with samples of the full length."""
        return bool(self.only) or scenario.headline or scenario.name in goals.ROWS

    @property
    def scenarios(self) -> list[Scenario]:
        if self.only:
            return [each for each in SCENARIOS if each.name in self.only]
        return [each for each in SCENARIOS if each.headline or not self.quick]


def compare(plan: Plan, say: Callable[[str], None]) -> Results:
    """Raises generator.Failed, or AssertionError if a cluster does not work."""
    with tempfile.TemporaryDirectory(prefix="raftd-bench-", dir=plan.directory) as directory:
        run = _Run(plan, Path(directory), say)
        run.speeds()
        for event in EVENTS:
            if plan.wants(event):
                getattr(run, event)()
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
        self._profiles = Profiles(plan.build / "profiles") if plan.profile else None
        self._commands = {"raftd": generator.command("raftd", plan.build)}
        if plan.against:
            self._commands["other"] = self._commands["raftd"]
        if plan.with_etcd:
            try:
                command = generator.command("etcd", plan.build)
                self.found.machine["etcd"] = etcd.program()[1]
                self._commands["etcd"] = command
            except generator.Failed as error:
                self.found.left_out.append(f"etcd: {error}")

    def _make(self, system: str, top: Path | None = None, **settings: Any) -> Cluster:
        """A new cluster that is not started yet. `settings` are those of `Raftd`."""
        self._clusters_made += 1
        directory = (top or self._directory) / str(self._clusters_made)
        if system == "etcd":
            tls = settings.get("addresses") == "tls"
            return etcd.Etcd(directory, tls=tls, distance=settings.get("distance"))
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
            if reason := self._why_not(each):
                self.found.left_out.append(f"{each.name}: {reason}")
            else:
                groups.setdefault(each.setting, []).append(each)
        for setting, scenarios in groups.items():
            with ExitStack() as stack:
                clusters = self._start(stack, scenarios)
                deadline = self._deadline(0.85)
                rounds = Rounds(
                    clusters, self._commands, self.found, deadline, self._say, self._profiles
                )
                if not setting:
                    rounds.idle()
                if not scenarios[0].round_trip_ms:
                    self._say(f"filling the history{setting}")
                    rounds.fill_history(self._plan.history_bytes)
                for size, trims in ((SMALL, False), (LARGE, True), (LARGE, False)):
                    if some := [
                        each for each in scenarios if (each.size, each.trims) == (size, trims)
                    ]:
                        self._take(rounds, some, SIZES[size] + setting)
        if self._profiles:
            self.found.profiles = list(self._profiles.lines())

    def _why_not(self, scenario: Scenario) -> str | None:
        if scenario.watchers and not shutil.which("go"):
            return "Go is missing"
        if scenario.grpc and "etcd" not in self._commands:
            return "it needs etcd's generator"
        if scenario.round_trip_ms and str(self._plan.against) == "ipc":
            return "ipc cannot be delayed"
        return distance.why_not(self._plan.build) if scenario.round_trip_ms else None

    def _start(self, stack, scenarios):
        round_trip_ms, clusters = scenarios[0].round_trip_ms, []
        settings = {
            # The last connections may still be closing.
            "limits": {"connections": 4 * WATCHERS, "history_bytes": self._plan.history_bytes},
            "addresses": "tls" if scenarios[0].tls else "tcp",
            "grpc": any(each.grpc for each in scenarios),
        }
        for system in self._commands:
            if round_trip_ms:
                memory = tempfile.TemporaryDirectory(prefix="raftd-bench-", dir=distance.MEMORY)
                far = distance.Distance(round_trip_ms, self._plan.build)
                top = Path(stack.enter_context(memory))
                cluster = self._make(system, top, distance=far, **settings)
                far.open()
                stack.callback(far.close)
            else:
                cluster = self._make(system, **settings)
            stack.callback(cluster.close)
            cluster.start()
            if scenarios[0].lease and system != "etcd":
                for node in cluster.nodes:
                    stack.callback(Holder(node.socket, node.name).close)
            clusters.append(cluster)
        return clusters

    def _take(self, rounds, scenarios, values):
        plan = self._plan
        self._say(f"values of {values}")
        if any(each.operation == "get" for each in scenarios):
            rounds.fill(scenarios[0].size)
        # Delays of a fixed length make the latency steady, so shorter samples are enough.
        seconds = plan.seconds * (0.5 if scenarios[0].round_trip_ms else 1)
        if headline := [each for each in scenarios if plan.stresses(each)]:
            rounds.take(headline, plan.rounds, seconds)
        if rest := [each for each in scenarios if each not in headline]:
            rounds.take(rest, min(3, plan.rounds), seconds * 0.5)
        if not scenarios[0].trims:
            rounds.remember_memory(values)

    def failover(self) -> None:
        for system in self._commands:
            self._say(f"failover of {system}")
            cluster = self._make(system, addresses="tls")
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
