"""Recognizes the catch-up start of a timer with Persistent=true.

When such a timer is activated, it fires if its host has missed a scheduled time. systemd does not
report why a timer has fired, and RandomizedDelaySec= also delays a catch-up start. A start is
therefore a catch-up start if no scheduled time explains it.
"""

from __future__ import annotations

import calendar
import os
import re
import time
from typing import NamedTuple

from raftd.ha.base.programs import ProgramFailed, run
from raftd.quantities import duration_s

_MARGIN_MS = 300_000
"""How long a regular start may need to claim its run, for example while its host boots."""
_DELAYS = ("AccuracyUSec", "RandomizedDelayUSec", "RandomizedOffsetUSec")
_TIMES = ("InactiveExitTimestamp", "LastTriggerUSec")
_PROPERTIES = ("Persistent", "TimersCalendar", "TimersMonotonic", *_TIMES, *_DELAYS)


class Schedule(NamedTuple):
    """The OnCalendar= expressions of a service's timers."""

    expressions: tuple[str, ...]

    def first_between(self, after_ms: int, until_ms: int) -> int | None:
        """Return the first scheduled time after `after_ms`, or None if it is later than `until_ms`.

        Raises ProgramFailed."""
        base = f"--base-time=@{max(1, after_ms // 1000)}"
        environment = dict(os.environ)
        environment.pop("TZ", None)  # Timers use the host's time zone, not that of the service.
        command = ["systemd-analyze", "calendar", base, "--", *self.expressions]
        output = run(*command, environment=environment)
        times_ms = _next_elapses_ms(output)
        return min((time_ms for time_ms in times_ms if time_ms <= until_ms), default=None)


def catch_up_schedule(timer: str, every_ms: int) -> Schedule | None:
    """Return the timer's schedule if it last fired to catch up. Raises ProgramFailed."""
    selection = f"--property={','.join(_PROPERTIES)}"
    environment = os.environ | {"TZ": "UTC"}  # --timestamp=utc does not apply to LastTriggerUSec.
    output = run("systemctl", "show", selection, "--", timer, environment=environment)
    properties = dict(re.findall(r"^(\w+)=(.*)$", output, re.MULTILINE))
    if properties.get("Persistent") != "yes" or properties.get("TimersMonotonic"):
        return None  # A setting such as OnUnitActiveSec= causes regular starts at any time.
    expressions = re.findall(r"OnCalendar=(.+?) ; ", output)
    activated_ms = _utc_ms(properties.get("InactiveExitTimestamp", ""))
    fired_ms = _utc_ms(properties.get("LastTriggerUSec", ""))
    if not expressions or activated_ms is None or fired_ms is None:
        return None
    if fired_ms < activated_ms:
        return None  # The timer has not fired since its activation.

    # While another host may still make the regular start, this start must compete for the same run.
    try:
        delay_s = sum(duration_s(properties.get(name, "0")) for name in _DELAYS)
    except ValueError:  # "infinity"
        return None
    delay_ms = round(delay_s * 1000)
    margin_ms = min(_MARGIN_MS, every_ms // 10)
    since_ms = min(activated_ms, fired_ms - delay_ms - margin_ms)
    schedule = Schedule(tuple(expressions))
    if schedule.first_between(since_ms, fired_ms) is not None:
        return None
    return schedule


def _next_elapses_ms(output: str) -> list[int]:
    """Parse the output of `systemd-analyze calendar`. Raises ProgramFailed."""
    # The line "in UTC" is omitted if local time equals UTC, whatever the zone is called.
    elapses = re.findall(r"Next elapse: (.*)(?:\n *\(in UTC\): (.*))?", output)
    if not elapses:
        raise ProgramFailed("cannot parse the output of `systemd-analyze calendar`")
    times_ms = [_utc_ms(utc or local) for local, utc in elapses]
    return [time_ms for time_ms in times_ms if time_ms is not None]


def _utc_ms(text: str) -> int | None:
    """Parse a timestamp that systemd has printed in UTC. Return None for "never" or "n/a"."""
    timestamp = re.search(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", text)
    if timestamp is None:
        return None
    fields = time.strptime(timestamp[0], "%Y-%m-%d %H:%M:%S")
    return calendar.timegm(fields) * 1000
