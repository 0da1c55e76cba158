"""Asks systemd why it has started the service in which this process runs.

$TRIGGER_UNIT cannot answer that. After a timer has fired, systemd keeps the variable for all later
starts of the service, including manual ones.
"""

from __future__ import annotations

import os

from raftd.ha.base.plain_files import text_of
from raftd.ha.base.programs import run


def is_started_by_timer() -> bool:
    """Return whether a timer is waiting for this start to finish. Raises ProgramFailed."""
    triggers = _show("TriggeredBy", _name()).split()
    timers = [unit for unit in triggers if unit.endswith(".timer")]
    return any(_show("SubState", timer) == "running" for timer in timers)


def is_restarted() -> bool:
    """Return whether Restart= has caused this start. Raises ProgramFailed."""
    return _show("NRestarts", _name()) not in {"", "0"}


def _name() -> str | None:
    """Return the name of the service, or None if this process runs outside of one."""
    if not os.environ.get("INVOCATION_ID"):
        return None
    groups = text_of("/proc/self/cgroup").replace("\n", "/").split("/")
    return next((group for group in reversed(groups) if group.endswith(".service")), None)


def _show(name: str, unit: str | None) -> str:
    return "" if unit is None else run("systemctl", "show", "-P", name, "--", unit).strip()
