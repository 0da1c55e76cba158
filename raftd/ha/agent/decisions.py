"""Decides whether the holder of the lock starts the set, and whether it yields the set.

These are pure functions. Their callers read the state first, and act on the result afterwards.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum
from typing import NamedTuple

from raftd.client.values import Item
from raftd.workloads import services
from raftd.workloads.services import FLAP_COUNT, Candidate
from raftd.workloads.status import Status


class Start(Enum):
    ALLOWED = "may start the set: this host is eligible"
    VETOED = "not starting the set: a blocker forbids the start"
    NEEDS_FENCED_LEASE = "not starting the set: the lease does not support fencing"
    AWAITS_CHECK = "not starting the set: the health check has not passed"
    BACKS_OFF = "not starting the set: this host is backing off after a failure"


class Successor(NamedTuple):
    node: str
    reason: str
    """The reason for the move, which is stored."""


def decide_start(
    *, is_running: bool, has_veto: bool, lacks_fence: bool, awaits_check: bool, backs_off: bool
) -> Start:
    """Decide whether the host may start the set. A set that is already running always continues."""
    if is_running:
        return Start.ALLOWED
    if has_veto:
        return Start.VETOED
    if lacks_fence:
        return Start.NEEDS_FENCED_LEASE
    if awaits_check:
        return Start.AWAITS_CHECK
    return Start.BACKS_OFF if backs_off else Start.ALLOWED


class Placement(NamedTuple):
    """The part of the store that determines which host should run the set."""

    candidates: Sequence[Candidate]
    request: Item | None
    """The pending move request, whose value is a node. A request for failback has a lease."""
    drained: Collection[str]
    order: Sequence[str]
    """The preferred nodes and the last holder. It is empty once the set has started."""

    def __str__(self) -> str:
        facts = {
            "queue": [f"{each.node} [{each.state}]" for each in self.candidates],
            "move request": [self.request.value.decode(errors="replace")] if self.request else [],
            "drained": sorted(self.drained),
            "preferred or last holder": self.order,
        }
        known = [f"{name}: {', '.join(values)}" for name, values in facts.items() if values]
        return "; ".join(known) or "it has the lock, and no move or drain is requested"

    def successor(self, lease: int, status: str, *, is_last_resort: bool) -> Successor | None:
        """Return who should take over from the holder with this lease and status, or None.

        A host that `is_last_resort` can start the set although its check fails, so it does not
        yield to a host that is broken."""
        found, request = list(self.candidates), self.request
        wanted = None if request is None else request.value.decode(errors="replace")
        if is_last_resort:
            found[1:] = [each for each in found[1:] if each.works or each.status is Status.UNFIT]
        chosen = services.better(found, wanted, self.drained, self.order)
        if chosen is None or chosen.lease == lease:
            return None
        if request is not None and chosen.node == wanted:
            return Successor(wanted, services.RETURNED if request.lease else services.WAS_MOVED)
        has_failed = any(each.lease == lease and each.has_failed for each in found)
        return Successor(chosen.node, status if has_failed else services.WAS_DRAINED)


def has_standby(queue: Sequence[Candidate], status: Status, excluded: Collection[str] = ()) -> bool:
    return any(each.status is status and each.node not in excluded for each in queue[1:])


def is_flapping(flaps: Collection[bytes], successor: str) -> bool:
    """Return whether a move to `successor` would continue a series of moves by the health check.
    `flaps` has the node that the set left in each recent move."""
    return len(flaps) >= FLAP_COUNT and successor.encode() in flaps
