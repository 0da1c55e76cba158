"""Asks systemd about a job's service: which timers start it, and why it has started this process.

$TRIGGER_UNIT cannot answer the latter. After a timer has fired, systemd keeps the variable for all
later starts of the service, including manual ones.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from typing import NamedTuple

from raftd import job_host
from raftd.ha.base.plain_files import text_of
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.jobs import drop_in, timers
from raftd.ha.jobs.timers import Firing, Timer
from raftd.ha.systemd import properties
from raftd.ha.systemd.unit import unit_names

_PROPERTIES = (
    *("SubState", "MainPID", "ControlPID", "InactiveExitTimestampMonotonic", "NRestarts"),
    *("TriggeredBy", "RemainAfterExit", "ExecStopPost"),
)


class Cause(NamedTuple):
    """Why this process runs. The defaults describe a start outside of systemd, as by cron."""

    has_timer: bool = False
    """Whether the service has an active timer, and this process decides about its start."""
    is_by_timer: bool = False
    """Whether a timer is waiting for this start to finish."""
    is_restart: bool = False
    """Whether Restart= has caused this start."""
    firing: Firing | None = None
    """The scheduled time that has caused this start, directly or through Restart=."""
    recording_service: str = ""
    """The name of the service, if it records its result when it stops."""

    @property
    def is_manual(self) -> bool:
        return self.has_timer and not (self.is_by_timer or self.is_restart)


def cause(every_ms: int) -> Cause:
    """Return why this process runs. Raises ProgramFailed.

    Only a service with raftd's drop-in is certain to reach systemd. In any other service, a failed
    query counts as a start outside of systemd."""
    service = _name()
    if service is None:
        return Cause()
    try:
        return _cause(service, every_ms)
    except ProgramFailed:
        if drop_in.job_of(service) is not None:
            raise
        return Cause()


def pending_timers(service: str) -> list[str]:
    """Return the timers that will start the service, now or after a boot. Raises ProgramFailed."""
    pending = []
    for name, timer in _timers(properties.show(service, _PROPERTIES)).items():
        if timer.state in {"waiting", "running"} or timer.is_enabled:
            pending.append(name)
    return pending


def has_active_timer() -> bool:
    """Return whether this process runs in a service with an active timer. Raises ProgramFailed."""
    service = _name()
    if service is None:
        return False
    return any(timer.is_active for timer in _timers(properties.show(service, _PROPERTIES)).values())


def _cause(service: str, every_ms: int) -> Cause:
    shown = properties.show(service, _PROPERTIES)
    active = [timer for timer in _timers(shown).values() if timer.is_active]
    start = Cause(
        has_timer=bool(active) and _decides_start(shown, every_ms),
        is_by_timer=any(timer.state == "running" for timer in active),
        is_restart=shown["NRestarts"] not in {"", "0"},
        recording_service=service if _records_result(service, shown) else "",
    )
    if not start.has_timer or start.is_manual:
        return start
    timer = max(active, key=lambda timer: timer.fired_ms)
    with suppress(ProgramFailed):  # The period is then measured between starts.
        return start._replace(firing=timer.firing(every_ms))
    return start


def _decides_start(shown: properties.Properties, every_ms: int) -> bool:
    """Return whether this process is a command of the service, or an early step of its script.

    The timer says nothing about other processes, such as the jobs that anacron.service runs."""
    pids = {shown["MainPID"], shown["ControlPID"]}
    if shown["SubState"] == "condition" or str(os.getpid()) in pids:
        return True
    began_ms = int(shown["InactiveExitTimestampMonotonic"] or 0) / 1000
    age_ms = time.monotonic() * 1000 - began_ms
    return str(os.getppid()) in pids and age_ms * 10 <= every_ms


def _records_result(service: str, shown: properties.Properties) -> bool:
    """Return whether the service runs `raftctl once --ended` as soon as its work has ended."""
    if shown["RemainAfterExit"] == "yes":
        return False
    is_visible = job_host.is_invoked(service, os.environ["INVOCATION_ID"])
    return is_visible and " --ended" in shown["ExecStopPost"]


def _timers(shown: properties.Properties) -> dict[str, Timer]:
    triggers = unit_names(shown["TriggeredBy"])
    return {name: timers.query(name) for name in triggers if name.endswith(".timer")}


def _name() -> str | None:
    """Return the name of the service, or None if this process runs outside of one."""
    if not os.environ.get("INVOCATION_ID"):
        return None
    groups = text_of("/proc/self/cgroup").replace("\n", "/").split("/")
    group = next((group for group in reversed(groups) if group.endswith(".service")), None)
    return group and group.removeprefix("_")  # systemd escapes some names with an underscore.
