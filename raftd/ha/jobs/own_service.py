"""Asks systemd about a job's service: which timers start it, and why it has started this process.

$TRIGGER_UNIT cannot answer the latter. After a timer has fired, systemd keeps the variable for all
later starts of the service, including manual ones.
"""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.ha.base.plain_files import text_of
from raftd.ha.base.programs import ProgramFailed, run
from raftd.ha.jobs import timers


def is_started_by_timer() -> bool:
    """Return whether a timer is waiting for this start to finish. Raises ProgramFailed."""
    return any(_is_running(timer) for timer in _timers(_name()))


def catch_up_schedule(every_ms: int) -> timers.Schedule | None:
    """Return the schedule that this start catches up on, or None for any other start.

    If systemd cannot be asked, the start counts as a regular one, so that no regular run is lost.
    """
    with suppress(ProgramFailed):
        expressions: list[str] = []
        for timer in _causes():
            schedule = timers.catch_up_schedule(timer, every_ms)
            if schedule is None:
                return None
            expressions += schedule.expressions
        if expressions:
            return timers.Schedule(tuple(expressions))
    return None


def is_restarted() -> bool:
    """Return whether Restart= has caused this start. Raises ProgramFailed."""
    return _show("NRestarts", _name()) not in {"", "0"}


def pending_timers(service: str) -> list[str]:
    """Return the timers that will start the service, now or after a boot. Raises ProgramFailed."""
    pending = []
    for timer in _timers(service):
        is_active = _show("SubState", timer) in {"waiting", "running"}
        if is_active or _show("UnitFileState", timer) == "enabled":
            pending.append(timer)
    return pending


def _causes() -> list[str]:
    """Return the timers that may have caused this start, directly or through Restart=."""
    candidates = _timers(_name())
    running = [timer for timer in candidates if _is_running(timer)]
    if candidates and not running and is_restarted():
        return candidates
    return running


def _timers(service: str | None) -> list[str]:
    triggers = _show("TriggeredBy", service).split()
    return [unit for unit in triggers if unit.endswith(".timer")]


def _is_running(timer: str) -> bool:
    return _show("SubState", timer) == "running"


def _name() -> str | None:
    """Return the name of the service, or None if this process runs outside of one."""
    if not os.environ.get("INVOCATION_ID"):
        return None
    groups = text_of("/proc/self/cgroup").replace("\n", "/").split("/")
    return next((group for group in reversed(groups) if group.endswith(".service")), None)


def _show(name: str, unit: str | None) -> str:
    return "" if unit is None else run("systemctl", "show", "-P", name, "--", unit).strip()
