"""`Report`: what an agent says about its set, in a key with its lease: see `keys.report_of`.

An agent writes it whenever a field changes. It holds no time of the phase, because the history has
that by one clock. Agents of raftd 0.2 write and read none. So nothing is concluded from a missing
report, and `choose` never uses one.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from raftd.workloads.services import fields

# The phases.
WAITING = "waiting"
CLAIMING = "claiming"
"""It has the lock, but does not start the set yet."""
STARTING = "starting"
RUNNING = "running"
RESTARTING = "restarting"
"""The set was up, and now a unit of it is not."""
STOPPING = "stopping"
HOLDING = "held"
_BUSY = {CLAIMING, STARTING, RESTARTING, STOPPING}

# The states of the fence, if the unit's file asks for one.
FENCE_ON = "on"
FENCE_MISSING = "missing"
"""No keeper works on this host, so it does not start the set."""
UNFENCED = "unfenced"
"""The set ran before it could be fenced, and goes on."""

_HANDOVER_MS = 5_000
"""A start that follows a stop within this time belongs to the same move."""


class Report(NamedTuple):
    """Its value is a JSON object with these fields."""

    phase: str = ""
    units: tuple[str, ...] = ()
    """The sorted names of the units that start with the set. Empty if they are not known."""
    obstacles: tuple[str, ...] = ()
    """Why it certainly cannot start, or not again. A standby has the first one in the queue, after
    CANNOT_START."""
    settings: str = ""
    """Why the unit's file is not what the agent uses, or the set is not what runs."""
    conflicts: tuple[tuple[str, str], ...] = ()
    """Addresses of the set that another device has too, each with that device's MAC address."""
    fence: str = ""
    reset_ms: int = 0
    """When the watchdog was left to reset this host, before this boot, by the host's clock."""
    boot: str = ""
    """The boot id of its host, without dashes. The lease of an agent outlasts a power cut."""
    exclusive: bool = False
    """Its check is meant to pass on only one host, so a failure on a standby is no fault."""
    failure: str = ""
    """Why the holder would leave the set to an eligible standby, for example after a crash loop."""
    unprotected: tuple[str, ...] = ()
    """Why a container or another foreign workload of the set could outlive the lock."""
    kills_slices: bool = False
    """False for an agent of raftd 0.3, which stops the slices of its set but does not kill them."""
    foreign_disks: tuple[str, ...] = ()
    """The units through which the set uses DRBD resources that raftd does not manage."""

    @property
    def is_busy(self) -> bool:
        """The agent has the lock, but the set does not serve."""
        return self.phase in _BUSY


class Change(NamedTuple):
    """A write to the key of a report. A deletion has the empty report."""

    key: str
    time_ms: int
    report: Report


def encode(report: Report) -> str:
    return json.dumps(report._asdict())


def decode(value: str | bytes) -> Report:
    """What is missing or makes no sense is not known."""
    found = Report(**fields(Report()._asdict(), value))
    listed: Iterable[object] = found.conflicts
    pairs = [each for each in listed if isinstance(each, list) and len(each) == 2]
    return found._replace(
        units=tuple(map(str, found.units)),
        obstacles=tuple(map(str, found.obstacles)),
        unprotected=tuple(map(str, found.unprotected)),
        foreign_disks=tuple(map(str, found.foreign_disks)),
        conflicts=tuple((str(address), str(mac)) for address, mac in pairs),
    )


def busy_since(changes: Iterable[Change]) -> int | None:
    """Since when the set has been stopping or starting, on one host after the other.

    `changes` are those of all reports about one unit, the newest first."""
    since_ms = None
    ends: dict[str, int] = {}
    for key, time_ms, report in changes:
        end_ms, ends[key] = ends.get(key), time_ms
        if report.is_busy:
            if since_ms is not None and end_ms is not None and end_ms < since_ms - _HANDOVER_MS:
                break
            since_ms = time_ms
        elif since_ms is not None and report.phase in {RUNNING, HOLDING}:
            break
    return since_ms


def last_run(changes: Iterable[Change]) -> tuple[Report, Change] | None:
    """The last report that the set runs or is held, and what has followed it in that key.
    `changes` are as for `busy_since`."""
    following: dict[str, Change] = {}
    for each in changes:
        if each.report.phase in {RUNNING, HOLDING}:
            return (each.report, following[each.key]) if each.key in following else None
        following[each.key] = each
    return None


def differences(holder: Report, standby: Report) -> list[str]:
    """What would be different if the set ran on the standby."""
    found = []
    if holder.units and standby.units:
        if missing := sorted(set(holder.units) - set(standby.units)):
            found.append(f"lacks {', '.join(missing)}")
        if extra := sorted(set(standby.units) - set(holder.units)):
            found.append(f"also has {', '.join(extra)}")
    if holder.phase and standby.phase and bool(holder.fence) != bool(standby.fence):
        found.append("lacks fence = true" if holder.fence else "also has fence = true")
    return found
