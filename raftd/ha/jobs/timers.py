"""Finds the scheduled time for which a systemd timer has fired.

systemd reports only when a timer has fired. RandomizedDelaySec=, AccuracySec=, a catch-up with
Persistent=true and a service that was still running all delay that moment. The scheduled time is
the last one before it, which `systemd-analyze calendar` computes.
"""

from __future__ import annotations

import os
import re
import time
from contextlib import suppress
from datetime import datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from raftd.ha.base.programs import ProgramFailed, run
from raftd.ha.systemd import properties
from raftd.quantities import duration_s

_MARGIN_MS = 300_000
"""How late a timer may fire on a busy host, or while its host boots."""
_YEAR_MS = 366 * 86_400_000
_LOCAL_TIME_ZONE = "/etc/localtime"
_DELAYS = ("AccuracyUSec", "RandomizedDelayUSec", "RandomizedOffsetUSec")
_STATES = ("SubState", "UnitFileState", "InactiveExitTimestamp", "LastTriggerUSec")
_PROPERTIES = ("TimersCalendar", "TimersMonotonic", *_STATES, *_DELAYS)


class Schedule(NamedTuple):
    """The OnCalendar= expressions of a timer. The methods raise ProgramFailed."""

    expressions: tuple[str, ...]

    def first_after(self, after_ms: int) -> int | None:
        """Return the first scheduled time after `after_ms` in whole seconds, if there is one."""
        base_s = max(1, after_ms // 1000)
        environment = dict(os.environ)
        environment.pop("TZ", None)  # Timers use the host's time zone, not that of the service.
        # The fraction skips a scheduled time such as 02:00:00.5, which is printed as 02:00:00.
        base = f"--base-time=@{base_s}.999999"
        command = ["systemd-analyze", "calendar", base, "--", *self.expressions]
        output = run(*command, environment=environment)
        times_ms = [time_ms for time_ms in _next_elapses_ms(output) if time_ms > after_ms]
        return min(times_ms, default=None)

    def last_between(self, after_ms: int, until_ms: int) -> int | None:
        """Return the last scheduled time after `after_ms` that is not after `until_ms`, if any."""
        last_ms = None
        while (next_ms := self.first_after(after_ms)) is not None and next_ms <= until_ms:
            # A range can have millions of scheduled times, so each round halves the rest of it.
            middle_ms = (next_ms + until_ms) // 2
            later_ms = self.first_after(middle_ms)
            if later_ms is not None and later_ms <= until_ms:
                last_ms = later_ms
            else:
                last_ms = next_ms
                until_ms = middle_ms
            after_ms = last_ms
        return last_ms

    def clock_advance_ms(self, from_ms: int, to_ms: int) -> int:
        """Return by how much daylight saving time has put the timer's clock forward meanwhile."""
        zone = _time_zone(self.expressions[0])
        before = datetime.fromtimestamp(from_ms // 1000, zone).utcoffset() or timedelta()
        after = datetime.fromtimestamp(to_ms // 1000, zone).utcoffset() or timedelta()
        return max(0, (after - before) // timedelta(milliseconds=1))


class Firing(NamedTuple):
    """The start of a service by a calendar timer."""

    schedule: Schedule
    scheduled_ms: int
    delay_ms: int
    """The longest delay that the timer's settings add to a scheduled time."""
    is_catch_up: bool = False
    """Whether the timer was not active at the scheduled time, and fired much later."""


class Timer(NamedTuple):
    """What systemd reports about a timer."""

    state: str
    is_enabled: bool
    schedule: Schedule
    is_monotonic: bool
    """Whether it has a setting such as OnBootSec=, and therefore also fires at other times."""
    delay_ms: int
    activated_ms: int
    fired_ms: int
    """When it last fired, or 0."""

    @property
    def is_active(self) -> bool:
        return self.state in {"waiting", "running", "elapsed"}

    def firing(self, every_ms: int) -> Firing | None:
        """Return the timer's last firing, or None if it has no scheduled time.

        Raises ProgramFailed."""
        fired_ms = min(self.fired_ms, time.time_ns() // 1_000_000)  # The clock may have been set.
        if not self.schedule.expressions or not fired_ms:
            return None
        margin_ms = min(_MARGIN_MS, every_ms // 10)
        earliest_ms = fired_ms - self.delay_ms - margin_ms - 1
        scheduled_ms = self.schedule.last_between(earliest_ms, fired_ms)
        if scheduled_ms is not None:
            return Firing(self.schedule, scheduled_ms, self.delay_ms)
        if self.is_monotonic:
            return None
        scheduled_ms = self.schedule.last_between(earliest_ms - _YEAR_MS, earliest_ms)
        if scheduled_ms is None:
            return None
        is_catch_up = scheduled_ms < self.activated_ms
        return Firing(self.schedule, scheduled_ms, self.delay_ms, is_catch_up)


def query(name: str) -> Timer:
    """Ask systemd about a timer. Raises ProgramFailed."""
    environment = os.environ | {"TZ": "UTC"}  # --timestamp=utc does not apply to LastTriggerUSec.
    shown = properties.show(name, _PROPERTIES, environment=environment)
    delay_s = 0.0
    for setting in _DELAYS:
        with suppress(ValueError):  # "infinity"
            delay_s += duration_s(shown[setting] or "0")
    return Timer(
        state=shown["SubState"],
        is_enabled=shown["UnitFileState"] == "enabled",
        schedule=Schedule(tuple(re.findall(r"OnCalendar=(.+?) ; ", shown["TimersCalendar"]))),
        is_monotonic=bool(shown["TimersMonotonic"]),
        delay_ms=round(delay_s * 1000),
        activated_ms=_utc_ms(shown["InactiveExitTimestamp"]) or 0,
        fired_ms=_utc_ms(shown["LastTriggerUSec"]) or 0,
    )


def _time_zone(expression: str) -> ZoneInfo | None:
    """Return the time zone of an expression that systemd has normalized, or None for UTC."""
    last_word = expression.rsplit(maxsplit=1)[-1]
    if last_word == "UTC":
        return None
    with suppress(ZoneInfoNotFoundError, OSError, ValueError):
        if last_word[0].isalpha():
            return ZoneInfo(last_word)
        with open(_LOCAL_TIME_ZONE, "rb") as file:  # noqa: PTH123
            return ZoneInfo.from_file(file)
    return None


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
    return round(datetime.fromisoformat(f"{timestamp[0]}Z").timestamp()) * 1000
