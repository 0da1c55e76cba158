"""`Inspection`: the holder looks for local data, and a standby probes the holder's addresses.

The results only go into the agent's report. The work has a thread of its own, for which no decision
waits, and its errors leave the last results in place.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.base.background import Task
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.systemd.unit import ADDRESS, unescaped
from raftd.workloads import agents, keys
from raftd.workloads.agents import Report

HOLDER_S, STANDBY_S, CONFIRM_S = 30.0, 20.0, 4.0
"""The time between two rounds. The last value applies while the recent rounds disagree."""
ROUNDS = 3
"""A fact appears or disappears after this many consecutive rounds."""
_ACTIVE = {agents.RUNNING, agents.RESTARTING, agents.HOLDING}

Facts = set[tuple[str, str]]
"""Each fact is the name of a field of `Report`, and one of its values. The name "silent"
is for an address that does not respond, but has no control. It is not published."""


class Inspection:
    def __init__(self, queue: Queue, host: Host) -> None:
        self._queue = queue
        self._host = host
        self._role = (False, False)
        """Whether this host is running the set, and whether it is a standby."""
        self._reset()

    def _reset(self, holder: int = 0) -> None:
        self._holder = holder
        """The lease of the holder whose controls the recent rounds have used, or 0."""
        self._task: Task[Facts] | None = None
        self._due = 0.0
        self._recent: list[Facts] = []
        self._known: Facts = set()
        self._fields: dict[str, Any] = {}
        """The known facts as fields of the report."""

    def poll(self, phase: str, runner: Runner) -> dict[str, Any]:
        """Start a round if one is due, and return the results as fields of the report."""
        host, is_holder = self._host, phase in _ACTIVE
        if (role := (is_holder, phase == agents.WAITING)) != self._role:
            self._role = role
            self._reset()
            self._due = 0.0 if is_holder else host.now() + CONFIRM_S  # let a move finish first
        if self._task is not None and self._task.is_done:
            task, self._task = self._task, None
            if task.error is None:
                self._record(task.result(), is_holder=is_holder)
            else:
                host.debug(f"cannot inspect the set: {task.error!r}", "inspection")
        if any(role) and not self._task and host.now() >= self._due and not host.inspection.is_busy:
            with suppress(CallFailed):
                work = self._as_holder(runner) if is_holder else self._as_standby(runner)
                self._task = None if work is None else host.inspection.start(work)
            self._due = host.now() + (HOLDER_S if is_holder else STANDBY_S)
        return self._fields

    def _record(self, facts: Facts, *, is_holder: bool) -> None:
        is_early = len(self._recent) < ROUNDS - 1
        self._recent = recent = [facts, *self._recent][:ROUNDS]
        always, ever = facts.intersection(*recent), facts.union(*recent)
        if not is_early:
            self._known = always | (self._known & ever)
        elif is_holder:  # a move or a reload must not clear the finding for long
            self._known = facts
        if is_early or always != ever:
            self._due = self._host.now() + CONFIRM_S
        self._fields = {
            field: tuple(sorted(value for name, value in self._known if name == field))
            for field in {name for name, _ in self._known} - {"silent"}
        }
        if "unreachable" in self._fields:
            self._fields["probed_lease"] = self._holder

    def _as_holder(self, runner: Runner) -> Callable[[], Facts]:
        host, units = self._host, [*runner.units, *runner.comparable]
        names = [_address(n) for n, unit in runner.units.items() if _address(n) and unit.is_active]
        services = [m for m in runner.members if not (_address(m.name) or runner.is_job(m))]
        pids = [host.processes(m.group) + host.escaped(m.name, m.group) for m in services]

        def work() -> Facts:
            paths = host.local_data(pids, units) if any(pids) else []
            own, ports = host.controls(names) if names else ({}, [])
            return {
                *(("local_data", each) for each in paths),
                *(("controls", f"{ip} {each}") for ip, each in own.items()),
                *(("ports", str(each)) for each in ports),
            }

        return work

    def _as_standby(self, runner: Runner) -> Callable[[], Facts] | None:
        names, report = [*filter(None, map(_address, runner.units))], Report()
        if not (names or self._known):
            return None
        if any(self._recent):  # while all addresses respond, the node is not queried
            lease = next((each.lease for each in self._queue.candidates()), 0)
            item = self._queue.get(keys.report_of(self._queue.unit, lease))
            report = agents.decode(item.value if item else "")
            if lease != self._holder:
                self._reset(lease)

        def work() -> Facts:
            found = self._host.probe(names, report.control_of, [*map(int, report.ports)])
            return {("unreachable" if is_sure else "silent", ip) for ip, is_sure in found.items()}

        return work


def _address(unit: str) -> str:
    return unescaped(unit.removeprefix(ADDRESS)) if unit.startswith(ADDRESS) else ""
