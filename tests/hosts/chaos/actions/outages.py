"""Faults that end at about the time at which the lease of a floating address would expire."""

from __future__ import annotations

from contextlib import ExitStack

from tests.hosts.chaos.properties import Situation
from tests.hosts.chaos.rounds import NotNow, Round, action
from tests.hosts.package import faults

SHORTEST_S, LONGEST_S = 2.0, 3.2
LONGEST_FREEZE_S = 2.2
"""A frozen host cannot remove its address, so it must resume well before the lease expires."""


def _holder_or_all(this: Round) -> list[str]:
    """Choose the holder of a set of addresses alone, or all hosts."""
    shape = this.shape(lambda each: each.only_addresses_move)
    holder = this.pick(this.holders(shape))
    return this.pick(([holder], this.running()))


@action
def short_outage(this: Round) -> None:
    if this.situation != Situation():  # The end of this outage could also end a lasting fault.
        raise NotNow
    nodes = _holder_or_all(this)
    seconds = this.chance.uniform(SHORTEST_S, LONGEST_S)
    this.lab.step(f"{', '.join(nodes)}: unplugged for {seconds:.2f} s")
    with ExitStack() as stack:
        for node in nodes:
            this.lab.hosts.cut(node)
            stack.callback(this.lab.hosts.heal, node)
        this.lab.pause(seconds)


@action
def short_freeze(this: Round) -> None:
    if not this.is_undisturbed:  # After another fault, the lease could expire during the freeze.
        raise NotNow
    nodes = _holder_or_all(this)
    seconds = this.chance.uniform(SHORTEST_S, LONGEST_FREEZE_S)
    this.lab.step(f"{', '.join(nodes)}: frozen for {seconds:.2f} s")
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(faults.frozen(faults.control_group(this.lab.hosts[node])))
        this.lab.pause(seconds)
