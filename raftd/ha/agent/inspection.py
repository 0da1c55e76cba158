"""`Inspection`: the holder looks for local data, and a standby probes the holder's addresses.

The results go into the agent's report, and local data also into the set's record. The work has a
thread of its own, for which no decision waits, and its errors leave the last results in place.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.base.background import Task
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.systemd.unit import ADDRESS, unescaped
from raftd.workloads import agents, keys
from raftd.workloads.agents import Report

HOLDER_S = 30.0
"""The time between two rounds on the holder."""
STANDBY_S = 20.0
"""The time between two rounds on a standby."""
CONFIRM_S = 4.0
"""The time between two rounds while there are too few recent rounds, or while they disagree."""
ROUNDS = 3
"""An observation appears or disappears after this many consecutive rounds."""


class Role(Enum):
    HOLDER = auto()
    STANDBY = auto()
    OTHER = auto()
    """The set is starting or stopping on this host, so nothing is inspected."""

    @staticmethod
    def of(phase: str) -> Role:
        if phase in {agents.RUNNING, agents.RESTARTING, agents.HOLDING}:
            return Role.HOLDER
        return Role.STANDBY if phase == agents.WAITING else Role.OTHER


class Kind(Enum):
    """What the value of a `Observation` is."""

    LOCAL_DATA = auto()
    """A directory of the holder with data that would not move with the set."""
    CONTROL = auto()
    """A floating address and its *control*, which is the holder's permanent address in the same
    network. The value has the form of an entry in `Report.controls`."""
    PORT = auto()
    """A TCP port on which the holder listens at a floating address."""
    UNREACHABLE = auto()
    """A floating address that does not respond, although its control does."""
    SILENT = auto()
    """A floating address that does not respond, without evidence from a control. This is not
    published, but makes the next round read the holder's controls."""


class Observation(NamedTuple):
    kind: Kind
    value: str


Observations = set[Observation]


class Inspection:
    """Call `poll` regularly, and `add_to` for the results."""

    def __init__(self, queue: Queue, host: Host) -> None:
        self._queue = queue
        self._host = host
        self._role = Role.OTHER
        self._reset()

    def _reset(self, holder_lease: int = 0) -> None:
        self._holder_lease = holder_lease
        """The lease of the holder whose controls the recent rounds have used, or 0."""
        self._task: Task[Observations] | None = None
        """The round that is in progress."""
        self._due = 0.0
        self._recent: list[Observations] = []
        """The results of the last ROUNDS rounds, with the newest first."""
        self._known: Observations = set()
        """The observations that count as confirmed."""

    def poll(self, phase: str, runner: Runner) -> None:
        """Collect the result of a finished round, and start the next round if it is due."""
        host = self._host
        role = Role.of(phase)
        if role is not self._role:
            self._role = role
            self._reset()
            if role is not Role.HOLDER:
                self._due = host.now() + CONFIRM_S  # let a move finish first

        task = self._task
        if task is not None and task.is_done:
            self._task = None
            if task.error is None:
                self._record(task.result())
            else:
                host.debug(f"cannot inspect the set: {task.error!r}", "inspection")

        if role is Role.OTHER or self._task is not None:
            return
        if host.now() >= self._due and not host.inspection.is_busy:
            self._start_round(runner)

    def add_to(self, report: Report) -> Report:
        """Return the report with the known observations in its fields."""
        unreachable = self._values(Kind.UNREACHABLE)
        return report._replace(
            local_data=report.local_data or self._values(Kind.LOCAL_DATA),
            controls=self._values(Kind.CONTROL),
            ports=self._values(Kind.PORT),
            unreachable=unreachable,
            probed_lease=self._holder_lease if unreachable else 0,
        )

    @property
    def sees_data(self) -> bool:
        """Whether the holder has found local data, even if too few rounds have confirmed it."""
        return bool(self._values(Kind.LOCAL_DATA))

    @property
    def confirmed_data(self) -> tuple[str, ...]:
        """The directories with local data that ROUNDS consecutive rounds have shown."""
        return self._values(Kind.LOCAL_DATA) if len(self._recent) == ROUNDS else ()

    def _values(self, kind: Kind) -> tuple[str, ...]:
        return tuple(
            sorted(observation.value for observation in self._known if observation.kind is kind)
        )

    def _start_round(self, runner: Runner) -> None:
        is_holder = self._role is Role.HOLDER
        with suppress(CallFailed):
            work = self._holder_work(runner) if is_holder else self._standby_work(runner)
            if work is not None:
                self._task = self._host.inspection.start(work)
        interval_s = HOLDER_S if is_holder else STANDBY_S
        self._due = self._host.now() + interval_s

    def _record(self, observations: Observations) -> None:
        """Add the result of a round, and update the known observations."""
        is_first_verdict = len(self._recent) == ROUNDS - 1
        self._recent = [observations, *self._recent][:ROUNDS]
        seen_in_every_round = set.intersection(*self._recent)
        seen_in_any_round = set.union(*self._recent)
        has_enough_rounds = len(self._recent) == ROUNDS
        if has_enough_rounds:
            if is_first_verdict:
                self._known = set()
            # A single round can be wrong, so only what all rounds agree on changes.
            seen_in_no_round = self._known - seen_in_any_round
            self._known = (self._known | seen_in_every_round) - seen_in_no_round
        elif self._role is Role.HOLDER:
            # A move or a reload discards what is known, and must not clear the finding for long.
            self._known = observations
        if not has_enough_rounds or seen_in_every_round != seen_in_any_round:
            self._due = self._host.now() + CONFIRM_S

    def _holder_work(self, runner: Runner) -> Callable[[], Observations]:
        """Return the thread's work for a round that finds local data, controls and ports."""
        host = self._host
        moving_mounts = runner.mounts.moving
        active_units = [name for name, unit in runner.units.items() if unit.is_active]
        addresses = _addresses_of(active_units)
        pids_by_unit = []
        for unit in runner.members:
            if not _address(unit.name) and not runner.is_job(unit):
                pids = host.processes(unit.group) + host.escaped(unit.name, unit.group)
                pids_by_unit.append(pids)

        def work() -> Observations:
            observations: Observations = set()
            if any(pids_by_unit):
                paths = host.local_data(pids_by_unit, moving_mounts)
                observations.update(Observation(Kind.LOCAL_DATA, path) for path in paths)
            if addresses:
                controls, ports = host.controls(addresses)
                for ip, control in controls.items():
                    observations.add(Observation(Kind.CONTROL, f"{ip} {control}"))
                observations.update(Observation(Kind.PORT, str(port)) for port in ports)
            return observations

        return work

    def _standby_work(self, runner: Runner) -> Callable[[], Observations] | None:
        """Return the thread's work for a round that probes the addresses, or None if there is
        nothing to do. Raises CallFailed."""
        addresses = _addresses_of(runner.units)
        if not addresses and not self._known:
            return None
        # While all addresses respond, no controls are needed, so the node is not queried.
        report = self._read_holder_report() if any(self._recent) else Report()

        def work() -> Observations:
            ports = [int(port) for port in report.ports]
            failed_probes = self._host.probe(addresses, report.control_of, ports)
            return {
                Observation(Kind.UNREACHABLE if is_certain else Kind.SILENT, ip)
                for ip, is_certain in failed_probes.items()
            }

        return work

    def _read_holder_report(self) -> Report:
        """Return the holder's report, and discard the results that apply to another holder."""
        candidates = self._queue.candidates()
        lease = candidates[0].lease if candidates else 0
        item = self._queue.get(keys.report_of(self._queue.unit, lease))
        report = agents.decode(item.value if item else "")
        if lease != self._holder_lease:
            self._reset(lease)
        return report


def _addresses_of(units: Iterable[str]) -> list[str]:
    return [_address(unit) for unit in units if _address(unit)]


def _address(unit: str) -> str:
    """Return the address that a unit maintains, or an empty string for any other unit."""
    return unescaped(unit.removeprefix(ADDRESS)) if unit.startswith(ADDRESS) else ""
