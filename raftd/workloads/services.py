"""The queue for a unit's lock, and `choose`, the rule that selects the host to run the unit.

All hosts see the same candidates, so they reach the same decision. A host that has the lock but is
not chosen releases it, and rejoins the queue at the end. `Hold` and `Move` are further records of
an elected unit, which are stored as JSON objects.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, Protocol, TypeVar

from raftd.workloads import stored_json
from raftd.workloads.keys import UNITS
from raftd.workloads.status import VETOED, QueueStatus

# The steps of a hold: see raftd.ha.agent.maintenance_mode.
ASKED, TAKEN, SAVED, RESUMING = "asked", "taken", "saved", "resuming"

# The reasons of a move, which are stored. Any other text describes how the set has failed.
FIRST_START = "first start"
WAS_MOVED = "an administrator has moved it"
WAS_STOPPED = "an administrator has stopped it"
WAS_DRAINED = "its node is drained"
AGENT_STOPPED = "its agent was stopped"
WATCHDOG_DAEMON_STOPPED = "its fence keeper was stopped"
RETURNED = "it has returned to a preferred host"
UNRECORDED = "it lost the lock without recording why"
FAILED_CHECK = "has failed (check: "
"""The beginning of the reason if the health check has stopped a service."""
_PLANNED = {
    FIRST_START,
    WAS_MOVED,
    WAS_STOPPED,
    WAS_DRAINED,
    AGENT_STOPPED,
    WATCHDOG_DAEMON_STOPPED,
    RETURNED,
}

FLAP_COUNT, FLAP_WINDOW_S = 3, 300
"""A set is flapping if its health check has stopped it this often within this time."""
SUSPENSION_S = 15.0
"""How long after its deadline the holder of a set of addresses tries to resume its lease."""


class Candidate(NamedTuple):
    """A place in the queue for a unit's lock. `state` is the stored sentence, for display only:
    decisions use `status`. `since_ms` is the time of a log entry."""

    node: str
    lease: int
    state: str
    since_ms: int

    @property
    def status(self) -> QueueStatus:
        return QueueStatus.of(self.state)

    @property
    def has_failed(self) -> bool:
        return self.status.has_failed

    @property
    def works(self) -> bool:
        return self.status.works

    @property
    def cannot_start(self) -> bool:
        return self.status is QueueStatus.CANNOT_START

    @property
    def is_vetoed(self) -> bool:
        return self.state.startswith(QueueStatus.CANNOT_START + VETOED)


class LockClaim(Protocol):
    """A request for a lock, as a node lists it."""

    @property
    def lock(self) -> bytes: ...

    @property
    def node(self) -> str: ...

    @property
    def lease(self) -> int: ...

    @property
    def process(self) -> bytes: ...

    @property
    def since_ms(self) -> int: ...


class Hold(NamedTuple):
    """The value of HOLDS + unit. The key belongs to `lease`."""

    node: str = ""
    step: str = ""
    lease: int = 0
    since_ms: int = 0


class Move(NamedTuple):
    """The value of SERVICES + unit: the set left the node `before` for `reason`, and `node` started
    it. `node` is empty until a host has done so.

    The key has no lease, so it also shows that a unit is elected when no agent is left. The last
    agent deletes the key if that agent is no longer enabled."""

    node: str = ""
    before: str = ""
    reason: str = ""
    time_ms: int = 0
    target: str = ""
    """The node for which an administrator or a failback has stopped the set, if that is known."""

    def completed_by(self, node: str) -> Move:
        """Return the record after `node` has started the set."""
        if self.target in {"", node}:
            return self._replace(node=node)
        return self._replace(node=node, reason=f"its move to {self.target} has failed")

    @property
    def is_failover(self) -> bool:
        """Whether another host has started the set after an unplanned stop."""
        has_moved = bool(self.node and self.before) and self.node != self.before
        return has_moved and self.reason not in _PLANNED


def choose(
    candidates: Iterable[Candidate],
    wanted: str | None,
    drained: Collection[str],
    order: Sequence[str] = (),
) -> Candidate | None:
    """Return the candidate that should run the unit. `candidates` starts with the holder.

    The unit stays where it is, unless it has just failed there, the node is drained, or another
    node is `wanted`. A broken host is tried only if it is wanted, or if the unit runs nowhere.
    `order` has the nodes that take precedence if the set has not started.

    The agents of the previous release apply their version of this rule to the same queue. If the
    versions prefer different hosts, the agents pass the lock back and forth indefinitely.
    """

    def trouble(candidate: Candidate) -> int:
        """Return 0 for a host that works, and a higher number the less suitable the host is."""
        status = candidate.status
        if candidate.is_vetoed:  # It must not keep the lock from a host that would try.
            return 3
        if status in {QueueStatus.BROKEN, QueueStatus.CANNOT_START}:
            return 0 if candidate.node == wanted else 2
        if status in {QueueStatus.UNFIT, QueueStatus.PART}:
            return 5
        if status.works:
            return 0
        if status is QueueStatus.AILING:
            return 1
        return 4  # The set has just failed on this host, or cannot be stopped there.

    def standing(candidate: Candidate) -> tuple[int, bool, bool, bool, int]:
        """Return the key by which candidates are compared. The first of the lowest is chosen.

        All agents see the same queue and the same requests, so they choose the same host without a
        coordinator. A new criterion may only break ties. Otherwise, agents of different releases
        could pass the lock back and forth endlessly.
        """
        # Hosts that have failed take turns, or a preferred one would be the only one to try again.
        if candidate.works and candidate.node in order:
            rank = order.index(candidate.node)
        else:
            rank = len(order)
        is_drained = candidate.node in drained
        is_not_wanted = candidate.node != wanted
        return trouble(candidate), is_drained, is_not_wanted, candidate.cannot_start, rank

    return min(candidates, key=standing, default=None)


def better(
    candidates: Sequence[Candidate],
    wanted: str | None,
    drained: Collection[str],
    order: Sequence[str] = (),
) -> Candidate | None:
    """Return the candidate to which the holder (the first candidate) should yield the lock, or None
    if the holder keeps it.

    A set is never stopped for a wanted host that cannot start it."""
    found = [each for each in candidates if each.status is not QueueStatus.HELD_SILENT]
    if any(each.node == wanted and each.cannot_start for each in found[1:]):
        wanted = None
    chosen = choose(found, wanted, drained, order)
    return None if chosen is None or chosen is found[0] else chosen


def queues(claims: Iterable[LockClaim]) -> dict[str, list[Candidate]]:
    """Return the candidates for each unit. Claims for other locks are ignored."""
    candidates: dict[str, list[Candidate]] = {}
    for claim in claims:
        lock = claim.lock.decode(errors="replace")
        if lock.startswith(UNITS):
            state = claim.process.decode(errors="replace")
            candidate = Candidate(claim.node, claim.lease, state, claim.since_ms)
            candidates.setdefault(lock.removeprefix(UNITS), []).append(candidate)
    return candidates


def agent_of(unit: str) -> str:
    """Return the name of the unit's agent service, in the form that users type."""
    name = f"{unit}.service" if unit.endswith(".target") else unit.removesuffix(".service")
    return f"raftd-elect@{name}"


def is_only_part(candidates: Sequence[Candidate]) -> bool:
    """Return whether the unit is not elected itself, so that only other sets claim its lock."""
    return bool(candidates) and all(each.status is QueueStatus.PART for each in candidates)


def merge_hold(candidates: list[Candidate]) -> list[Candidate]:
    """Merge the two keys that a host in maintenance mode has in the queue into one candidate.

    One key belongs to the hold, and the other to the agent. The status of the agent's key takes
    precedence, because it is more specific. The queue is unchanged unless that host is first."""
    holds = [candidate for candidate in candidates if candidate.status is QueueStatus.HELD_SILENT]
    if not holds or holds[0].node != candidates[0].node:
        return candidates
    hold = holds[0]
    agent_keys = []
    other_hosts = []
    for candidate in candidates:
        if candidate.node != hold.node:
            other_hosts.append(candidate)
        elif candidate is not hold:
            agent_keys.append(candidate)
    if agent_keys:
        agent = agent_keys[0]
        state = agent.state if agent.status.is_held else QueueStatus.HELD
        hold = hold._replace(state=state, lease=agent.lease)
    return [hold, *other_hosts]


R = TypeVar("R", Hold, Move)


def encode(record: Hold | Move) -> str:
    return json.dumps(record._asdict())


def decode(empty: R, value: str | bytes) -> R:
    """Parse a record. Missing and invalid fields keep the values that they have in `empty`."""
    return stored_json.decode(empty, value)
