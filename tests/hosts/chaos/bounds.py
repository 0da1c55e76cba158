"""Property 12: no upper bound in `raftctl events` is below the time for which the set ran nowhere.

The property holds under any combination of faults, so `check_bounds` runs after each round.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from operator import methodcaller
from typing import Any

from tests.hosts.chaos.failover import check_healing
from tests.hosts.chaos.lab import Lab
from tests.hosts.chaos.observer import Absence
from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.shapes import SHAPES

TOLERANCE_S = 3.0
"""An agent's report may take two seconds to reach the log, and systemd takes a moment to notice
that a process has exited."""
SITE_OFF_S = 30
"""This is longer than a TTL and a grace period together."""
NODE_FROZEN_S = 7
"""This is longer than the tolerance, but a service's lease outlasts it."""


def shortfall_s(outage: dict[str, Any], absences: Iterable[Absence]) -> float:
    """Return by how much the outage's upper bound is below the longest absence that it includes the
    end of, or that includes its middle. The absences are in seconds since the epoch."""
    earliest = outage["earliest_ms"] / 1000
    start = outage["start_ms"] / 1000
    end = outage["end_ms"] / 1000
    longest_s = 0.0
    for absence in absences:
        if start <= absence.end <= end or absence.begin <= (start + end) / 2 <= absence.end:
            longest_s = max(longest_s, absence.end - absence.begin)
    return longest_s - (end - earliest)


def check_bounds(lab: Lab) -> int:
    """Check all outages since the start of the run, and return how many have an upper bound."""
    host = lab.hosts[lab.upgraded_hosts()[0]]
    epoch = time.time() - time.monotonic()
    # A timer has no processes between its runs.
    names = {shape.unit: shape.name for shape in lab.shapes if shape.port}
    count = 0
    for line in host.out("raftctl", "events", "-ojson").splitlines():
        event = json.loads(line)
        outage = event["outage"]
        if not outage or event["unit"] not in names:
            continue
        if outage["earliest_ms"] is None or outage["end_ms"] is None:
            continue
        observed = lab.observer.absences[names[event["unit"]]]
        absences = [Absence(epoch + begin, epoch + end) for begin, end in observed]
        missing_s = shortfall_s(outage, absences)
        if missing_s > TOLERANCE_S:
            raise Violation(f"an upper bound is {missing_s:.1f} s too low: {event}")
        count += 1
    return count


def stop_unrecorded(lab: Lab) -> None:
    """Cause an outage whose start the holder can record only later."""
    shape = SHAPES["plain"]
    for node in list(lab.observer.parts.get(shape.name, ())):
        lab.harmed.add((node, shape.name))
        script = [
            f"systemctl kill --signal=STOP raftd@{node}",
            f"systemctl stop {shape.service}",
            f"sleep {NODE_FROZEN_S}",
            f"systemctl kill --signal=CONT raftd@{node}",
        ]
        lab.type(node, "; ".join(script))
    check_healing(lab)
    check_bounds(lab)


def cut_power_of_site(lab: Lab) -> None:
    """Cause an outage whose start no host can record."""
    lab.step(f"all hosts: power cut for {SITE_OFF_S} s, to test the bounds of the outages")
    for node in lab.hosts:
        lab.cut_power(node)
    lab.pause(SITE_OFF_S)
    lab.step("all hosts: power on at the same time")
    with ThreadPoolExecutor() as pool:
        list(pool.map(methodcaller("power_on"), lab.hosts.values()))
    lab.acted = time.monotonic()
    lab.situation.off.clear()
    check_healing(lab)
    check_bounds(lab)
