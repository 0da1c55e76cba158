"""The properties that only a real failover can check: 5 and 6 in properties.py.

Each check causes a fault of its own, and then observes which host takes over.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence

from tests.hosts.chaos.lab import ASK_S, STATUS_S, Lab
from tests.hosts.chaos.properties import HEALING_S, RECOVERY_S, Places, Violation
from tests.hosts.chaos.shapes import Shape

# Agents of all releases store these texts.
_BROKEN = "is broken: "
_CANNOT_START = "is broken: cannot start: "


def check_next_takes_over(lab: Lab, pick: Callable[[Sequence[Shape]], Shape]) -> None:
    """If the status is OK, cut the power of a holder. Each of its sets must go to its NEXT host."""
    units = lab.units()
    if any(map(lab.findings, lab.hosts)) or lab.units() != units:
        return
    moves = {
        shape: (unit["node"], unit["next"])
        for shape in lab.shapes
        if (unit := units.get(shape.unit)) and unit["state"] == "runs"
        if (unit["next"], shape.name) not in lab.situation.crashing and not shape.waits_for_its_host
    }
    if not moves:
        return
    doubtful = [each for each in moves if (moves[each][1], each.name) in lab.situation.unfit]
    victim = moves[pick(doubtful or list(moves))][0]
    expected = {shape: to for shape, (holder, to) in moves.items() if holder == victim}
    listed = ", ".join(f"{shape.name} to {node}" for shape, node in expected.items())
    lab.step(f"{victim}: power cut, to test the status OK ({listed})")
    lab.cut_power(victim)
    found = wait_for_servers(lab, list(expected), set(lab.hosts) - {victim}, RECOVERY_S)
    for shape, node in expected.items():
        if found.get(shape) != node:
            raise Violation(
                f"the status was OK, and NEXT for {shape.unit} was {node},"
                f" but {found.get(shape, 'no host')} took over from {victim}"
            )
    lab.takeovers += len(expected)


def check_healing(lab: Lab) -> None:
    """Wait until each host reports OK, after all faults have been removed.

    A host on which the set has failed may remain a broken standby, because only a start can show
    that it works. Such a host must take over when it is needed, and is then no longer broken."""
    lab.end_faults()
    before: Places = set()
    tested: Places = set()
    for node in lab.hosts:
        while found := lab.findings(node):
            if time.monotonic() > lab.acted + RECOVERY_S:
                raise Violation(f"{node} is not OK {RECOVERY_S} s after the repair: {found}")
            broken = _broken_standbys(lab)
            for shape in lab.shapes:
                nodes = {each for each, name in broken if name == shape.name}
                places = {(each, shape.name) for each in nodes}
                if places and places <= before - tested:
                    tested.add((_check_broken_standbys(lab, shape, nodes), shape.name))
                    broken = set()  # it is out of date
                    break
            before = broken
            lab.pause(STATUS_S)


def _broken_standbys(lab: Lab) -> Places:
    """Return the standbys that count as broken because the set has failed there."""
    units = lab.units()
    return {
        (standby["node"], shape.name)
        for shape in lab.shapes
        for standby in units.get(shape.unit, {}).get("standbys", ())
        if standby["state"].startswith(_BROKEN) and not standby["state"].startswith(_CANNOT_START)
    }


def _check_broken_standbys(lab: Lab, shape: Shape, broken: set[str]) -> str:
    """Make the set fail on all other hosts, and return the broken standby that takes over.

    Nothing is done on the broken hosts, and no raftctl command changes anything."""
    names = " and ".join(sorted(broken))
    lab.note(f"{shape.name} counts as broken on {names}, and must still fail over")
    unit = shape.service if shape.only_addresses_move and shape.has_check else shape.agent
    others = sorted(
        set(lab.hosts) - broken, key=lambda each: each in lab.observer.parts[shape.name]
    )
    everywhere = {(node, shape.name) for node in lab.hosts}
    lab.situation.unfit |= everywhere  # HEALING_S applies instead of RECOVERY_S
    for node in others:
        lab.type(node, f"systemctl stop {unit}")
    found = wait_for_servers(lab, [shape], broken, HEALING_S)
    if shape not in found:
        raise Violation(
            f"{shape.unit} has not failed over to {names} in {HEALING_S} s,"
            " although the fault there was removed"
        )
    if (found[shape], shape.name) not in lab.harmed:
        raise Violation(f"{found[shape]} counted as broken for {shape.unit} without a reason")
    lab.harmed.remove((found[shape], shape.name))
    for node in others:
        lab.type(node, f"systemctl start {unit}")
    lab.situation.unfit -= everywhere
    lab.healings += 1
    return found[shape]


def wait_for_servers(
    lab: Lab, shapes: Sequence[Shape], among: Collection[str], limit_s: float
) -> dict[Shape, str]:
    """Return the first host that answers clients, for each set that gets one within the limit."""
    found: dict[Shape, str] = {}
    arrivals: dict[Shape, tuple[str, float]] = {}
    end = time.monotonic() + limit_s
    while len(found) < len(shapes) and time.monotonic() < end:
        lab.pause(ASK_S)
        for shape in shapes:
            parts = list(lab.observer.parts[shape.name])
            if shape in found or len(parts) != 1 or parts[0] not in among:
                continue
            if shape not in arrivals or arrivals[shape][0] != parts[0]:
                arrivals[shape] = parts[0], time.monotonic()
            if lab.observer.answered[shape.name] > arrivals[shape][1]:
                found[shape] = parts[0]
    return found
