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
from raftd.workloads.status import QueueStatus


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
    """The part of the store from which the holder determines which host should run the set."""

    candidates: Sequence[Candidate]
    """The queue, beginning with the holder. It is not read, and is empty, if nothing could move the
    set away from this host."""
    request: Item | None
    """The pending move request, whose value is a node. A request for failback has a lease."""
    drained: Collection[str]
    order: Sequence[str]
    """The preferred nodes and the last holder. It is empty once the set has started."""

    def __str__(self) -> str:
        """Describe the placement for the debug log."""
        wanted = self.requested_node
        facts = {
            "queue": [f"{candidate.node} [{candidate.state}]" for candidate in self.candidates],
            "move request": [] if wanted is None else [wanted],
            "drained": sorted(self.drained),
            "preferred or last holder": self.order,
        }
        known = [f"{name}: {', '.join(values)}" for name, values in facts.items() if values]
        return "; ".join(known) or "it has the lock, and no move or drain is requested"

    @property
    def requested_node(self) -> str | None:
        return None if self.request is None else self.request.value.decode(errors="replace")

    def successor(self, lease: int, status: str, *, is_last_resort: bool) -> Successor | None:
        """Return who should take over from the holder with this lease and status, or None.

        A host that `is_last_resort` can start the set although its check fails, so it does not
        yield to a host that is broken."""
        standbys = self.candidates[1:]
        if is_last_resort:
            standbys = [host for host in standbys if host.works or host.status is QueueStatus.UNFIT]
        candidates = [*self.candidates[:1], *standbys]
        chosen = services.better(candidates, self.requested_node, self.drained, self.order)
        if chosen is None or chosen.lease == lease:
            return None
        if self.request is not None and chosen.node == self.requested_node:
            if self.request.lease:
                return Successor(chosen.node, services.RETURNED)
            # A drain also requests a move, if it must avoid a standby.
            is_drained = candidates[0].node in self.drained
            return Successor(
                chosen.node, services.WAS_DRAINED if is_drained else services.WAS_MOVED
            )
        has_failed = any(host.lease == lease and host.has_failed for host in candidates)
        return Successor(chosen.node, status if has_failed else services.WAS_DRAINED)


def has_standby(
    queue: Sequence[Candidate], status: QueueStatus, excluded: Collection[str] = ()
) -> bool:
    """Return whether a host behind the holder has this status, and is not an `excluded` node."""
    return any(standby.status is status and standby.node not in excluded for standby in queue[1:])


def is_flapping(flaps: Collection[bytes], successor: str) -> bool:
    """Return whether a move to `successor` would continue a series of moves by the health check.
    `flaps` has the node that the set left in each recent move."""
    return len(flaps) >= FLAP_COUNT and successor.encode() in flaps
