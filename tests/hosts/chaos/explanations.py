"""Property 9: `raftctl explain` agrees with the injected fault, and with what the client saw.

Overlapping faults have no single right explanation. `check_explanation` therefore injects one fault
into a healthy cluster, between two rounds. `mismatches` is the comparison, and does no I/O.
"""

from __future__ import annotations

import json
import random
import re
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from tests.hosts.chaos.actions.hardware import unplug_host
from tests.hosts.chaos.failover import check_healing, wait_for_servers
from tests.hosts.chaos.lab import ASK_S, STATUS_S, Lab
from tests.hosts.chaos.observer import TIMEOUT_S
from tests.hosts.chaos.properties import RECOVERY_S, Violation
from tests.hosts.chaos.rounds import FAILOVER_S, Round
from tests.hosts.chaos.shapes import NOTIFIED, Shape

REPORT_S = 3.0
"""Probes are two seconds apart, and an agent reports about once a second."""
CLIENT_S = 2 * ASK_S + TIMEOUT_S
"""The client's gap includes a pause at each end, and a question that times out."""
CLOCK_MARGIN = 0.12
"""A lease outlasts its TTL by this fraction, which the duration of an outage does not include."""
TICK_S = 2.5
"""The timer calls the client this often."""


class Fault(NamedTuple):
    name: str
    cause: str
    """A regular expression for the cause that `explain` must give."""
    suits: Callable[[Shape], object] = lambda _: True
    signal: str = ""
    """The signal that the service receives, if any."""


_SILENT, _CHECK = "stopped responding", r"its check fails|has failed \(check: "
POWER_CUT, UNPLUG = Fault("power cut", _SILENT), Fault("unplug", _SILENT)
MOVE = Fault("move", "an administrator has moved it", lambda each: each.addresses)
FAULTS = (
    Fault("hung server", _CHECK, lambda each: each.has_check and each.only_addresses_move, "STOP"),
    POWER_CUT,
    Fault("hang", _CHECK, lambda each: each.has_check and not each.only_addresses_move, "STOP"),
    UNPLUG,
    Fault("crash", r"has failed \(signal", lambda each: each.name == "plain" or each.mount, "KILL"),
    MOVE,
)


class Truth(NamedTuple):
    """What happened to one set. Times are in seconds since the epoch."""

    fault: Fault
    previous: str
    node: str
    injected: tuple[float, float]
    """The fault began between these two times."""
    gap: tuple[float, float]
    """The client's last answer before the outage, and its first answer afterwards."""


def mismatches(shape: Shape, truth: Truth, found: dict[str, Any]) -> Iterator[str]:
    """Describe how the JSON output of `raftctl explain` differs from what happened."""
    if (found["previous"], found["node"]) != (truth.previous, truth.node):
        yield f"the set moved from {truth.previous} to {truth.node}"
    if not re.search(truth.fault.cause, found["cause"] or ""):
        yield f"the cause does not match {truth.fault.cause!r}"
    outage = found["outage"]
    if not outage or (outage["previous"], outage["node"]) != (truth.previous, truth.node):
        yield "the move lacks its outage"
        return
    start, shown_s = outage["start_ms"] / 1000, outage["duration_ms"] / 1000
    late_s = REPORT_S
    if outage["earliest_ms"] is None:
        late_s += CLOCK_MARGIN * shown_s
    if not truth.injected[0] - REPORT_S <= start <= truth.injected[1] + late_s:
        yield f"the outage starts {start - truth.injected[0]:+.1f} s from the fault"
    begin, end = truth.gap
    if truth.fault is UNPLUG and shape.uses_client_network:
        begin = min(begin, truth.injected[1])  # That network works until the set is stopped.
    if shape.slice:
        end = min(end, start + shown_s)  # Its unit is active before the container has started.
    seen_s = end - begin
    if not -REPORT_S <= seen_s - shown_s <= late_s + (CLIENT_S if shape.port else TICK_S):
        yield f"the outage lasted {seen_s:.1f} s, not {shown_s:.1f} s"


def check_explanation(lab: Lab, chance: random.Random, fault: Fault) -> None:
    """Inject a fault, compare the explanation of each set that it moves, and repair it."""
    if not any(map(fault.suits, lab.shapes)):
        return
    lab.pause(max(0, lab.acted + FAILOVER_S - time.monotonic()))  # grace periods must be over
    check_healing(lab)
    this, units = Round(lab, chance), lab.units()
    chosen = this.shape(fault.suits)
    victim, affected = units[chosen.unit]["node"], [chosen]
    if fault in {POWER_CUT, UNPLUG}:
        affected = [each for each in lab.shapes if units[each.unit]["node"] == victim]
        affected = [each for each in affected if not each.waits_for_its_host]
    others = sorted(set(lab.hosts) - {victim})
    blamed = {each: _blamed(_explain(lab, others[0], each)) | {victim} for each in affected}
    lab.step(f"{victim}: {fault.name}, to test the explanation")
    epoch, before = time.time() - time.monotonic(), time.monotonic()
    _inject(this, fault, chosen, victim)
    injected = (epoch + before, time.time())
    servers = wait_for_servers(lab, affected, others, RECOVERY_S)
    lab.pause(STATUS_S)  # clients can get an answer before the agent records the start
    for shape in affected:
        if shape not in servers:
            raise Violation(f"{shape.unit} has not left {victim} after the {fault.name}")
        gaps = [each for each in lab.observer.gaps[shape.name] if each[1] > before]
        gap = (epoch + gaps[0][0], epoch + gaps[-1][1]) if gaps else (injected[1], injected[1])
        truth = Truth(fault, victim, servers[shape], injected, gap)
        found = _explain(lab, truth.node, shape)
        wrong = list(mismatches(shape, truth, found))
        wrong += [f"{node} is blamed" for node in _blamed(found) - blamed[shape]]
        if wrong:
            raise Violation(f"explain is wrong after the {fault.name}: {'; '.join(wrong)}: {found}")
        length = found["outage"]["length"]
        lab.note(f"  {shape.name}: explain shows {length}; the client saw {gap[1] - gap[0]:.1f} s")
        lab.explained += 1
        _check_notified(lab, shape, truth.node)
    this.repair()
    check_healing(lab)


def _inject(this: Round, fault: Fault, shape: Shape, node: str) -> None:
    lab = this.lab
    if fault is POWER_CUT:
        lab.cut_power(node)
    elif fault is UNPLUG:
        unplug_host(this, node)
    elif fault is MOVE:
        lab.type(node, f"raftctl units move {shape.unit} {this.standby(shape)}")
    else:
        lab.harmed.add((node, shape.name))
        lab.type(node, f"systemctl kill --signal={fault.signal} {shape.service}")
        if shape.only_addresses_move:
            this.repair_on(node, f"systemctl restart {shape.service}")


def _explain(lab: Lab, node: str, shape: Shape) -> dict[str, Any]:
    return json.loads(lab.hosts[node].out("raftctl", "explain", shape.unit, "-ojson"))


def _blamed(found: dict[str, Any]) -> set[str]:
    """Return the hosts to which the explanation sends the administrator."""
    return set(re.findall(r"node\d", found["remedy"] or ""))


def _check_notified(lab: Lab, shape: Shape, node: str) -> None:
    if NOTIFIED in shape.settings:
        last = lab.hosts[node].sh(f"grep -F ' {shape.unit} ' {NOTIFIED} | tail -n 1")
        if last != f"start {shape.unit} {node}":
            raise Violation(f"{node} runs {shape.unit}, but its last notification is {last!r}")
