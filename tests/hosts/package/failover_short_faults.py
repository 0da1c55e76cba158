"""The failover benchmark's faults that a floating address alone should survive on its host.

`Series.run_round` injects one of the `FAULTS`, and `describe` summarizes several such rounds.
"""

import statistics
import time
from contextlib import ExitStack
from typing import NamedTuple

from tests.hosts.package import failover_recovery as recovery
from tests.hosts.package import failover_scenarios as scenarios
from tests.hosts.package import faults
from tests.hosts.package.probe import Report

OBSERVED_S = 4
"""How long the addresses are at least observed after a fault. The observation continues until each
address is on one host and responds, and raftd has two standbys."""
INTERRUPTED_S = 0.05
"""A client that waits longer than this after a fault has lost pings that it sent afterward."""
SUSPENSION_WINDOW_S = 20
"""raftd abandons a lease at the third suspension within this time."""


class Round(NamedTuple):
    """What one fault has done to the address of one contender."""

    report: Report
    wait_s: float
    """The time from the end of the fault until the end of the last gap in the responses."""


def _freeze(lab, nodes, seconds):
    """Freeze all processes of the hosts. Their kernels keep the address and respond to pings."""
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(faults.frozen(faults.control_group(lab.hosts[node])))
        time.sleep(seconds)


FAULTS = {
    "holder unplugged for 2.2 s": lambda lab, holder: recovery.unplug(lab, [holder], 2.2),
    "holder unplugged for 2.4 s": lambda lab, holder: recovery.unplug(lab, [holder], 2.4),
    "holder frozen for 2.2 s": lambda lab, holder: _freeze(lab, [holder], 2.2),
    "holder frozen for 2.4 s": lambda lab, holder: _freeze(lab, [holder], 2.4),
    "all hosts frozen for 2.2 s": lambda lab, _: _freeze(lab, lab.hosts, 2.2),
    "all hosts frozen for 2.4 s": lambda lab, _: _freeze(lab, lab.hosts, 2.4),
    "network down for 3 s": lambda lab, _: recovery.unplug(lab, lab.hosts, 3),
    "network down for 12 s": lambda lab, _: recovery.unplug(lab, lab.hosts, 12),
}
"""Each function is called with the lab and the holder, and returns when its fault has ended."""


class Series:
    """Injects one fault after another, so that no fault changes the outcome of a later one."""

    def __init__(self, lab, chance):
        self._lab = lab
        self._chance = chance
        self._fault_ends = []

    def run_round(self, fault, *, leads):
        """Return each contender's `Round`. With `leads`, the holder is also the Raft leader."""
        lab = self._lab
        self._forget_earlier_faults()
        holder = scenarios.prepare(lab, self._chance, leads=leads)
        began = time.monotonic()
        fault(lab, holder)
        ended = time.monotonic()
        self._fault_ends.append(ended)
        waits = recovery.observe(lab, began, ended, OBSERVED_S)
        return {
            contender: Round(report, waits[contender].after_fault_s)
            for contender, report in lab.reports(began).items()
        }

    def _forget_earlier_faults(self):
        """End the back-offs of nodes and sets, and keep the next suspension from being a third."""
        units = [unit for contender in self._lab.contenders for unit in contender.units]
        if not units:
            return
        recovery.end_backoffs(self._lab)
        for unit in units:
            self._lab.on_all(f"raftctl units reset-failed {unit}")
        if len(self._fault_ends) >= 2:
            window_ends = self._fault_ends[-2] + SUSPENSION_WINDOW_S
            time.sleep(max(0, window_ends - time.monotonic()))


def describe(rounds):
    """Return the text of a table cell for the rounds of one fault and one contender."""
    waits = [result.wait_s for result in rounds]
    counts = {
        "moved": sum(result.report.moves > 0 for result in rounds),
        "removed": sum(result.report.removals > 0 for result in rounds),
        "interrupted": sum(wait_s > INTERRUPTED_S for wait_s in waits),
        "two holders": sum(result.report.doubles > 0 for result in rounds),
    }
    counted = ", ".join(f"{name} in {count}" for name, count in counts.items())
    waited = f"wait {statistics.median(waits):.2f} s, at worst {max(waits):.2f} s"
    return f"{counted} of {len(rounds)}; {waited}"
