"""Preferred hosts: `order` ranks hosts before a start, `spreading_order` ranks the standbys in a
drain, and `should_return` decides on failback.

Preferences do not affect the lock, so a mistake can cause an interruption, but never split-brain.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from raftd.workloads import services, stored_json
from raftd.workloads.services import AGENT_STOPPED, WAS_STOPPED, Candidate, Move
from raftd.workloads.status import QueueStatus


class Preference(NamedTuple):
    """The value of PREFERENCES + unit, as a JSON object. `nodes` is in order of preference."""

    nodes: tuple[str, ...] = ()
    return_after_ms: int = 0
    """How long a preferred host must be eligible before the set fails back. 0 disables failback."""
    suspended: bool = False
    """An administrator has since moved the set, which suspends failback."""

    @property
    def returns(self) -> bool:
        return self.return_after_ms > 0 and not self.suspended


class Stored(Protocol):
    """A key as the store returns it."""

    @property
    def value(self) -> bytes: ...

    @property
    def modified(self) -> int: ...


def encode(preference: Preference) -> str:
    return json.dumps(preference._asdict())


def decode(value: str | bytes) -> Preference:
    """Parse a preference. Missing and invalid fields get their defaults, which prefer no host."""
    return stored_json.decode(Preference(), value)


def last_holder(holder: Stored | None, service: Stored | None) -> str | None:
    """Return the node that has the newest data, or None if the set failed there or was moved away.

    The arguments are the unit's keys under HOLDERS and SERVICES. The first is written before a
    start. The second is written after a start and after a stop."""
    if holder is not None and (service is None or holder.modified > service.modified):
        return holder.value.decode(errors="replace")
    move = services.decode(Move(), service.value if service else "")
    if move.node:
        return move.node
    return move.before if move.reason in {AGENT_STOPPED, WAS_STOPPED} else None


def order(preference: Preference, last: str | None) -> tuple[str, ...]:
    """Return the `order` for services.choose: the preferred nodes, or else the last holder."""
    return preference.nodes or ((last,) if last else ())


def count_sets(queues: Mapping[str, Sequence[Candidate]], moves: Mapping[str, str]) -> Counter[str]:
    """Return how many sets each node runs, or will run after the requested `moves`."""
    sets: Counter[str] = Counter()
    for unit, (holder, *_) in queues.items():
        if unit in moves:
            sets[moves[unit]] += 1
        elif holder.works and holder.status is not QueueStatus.STOPPED:
            sets[holder.node] += 1
    return sets


def spreading_order(
    preference: Preference, standbys: Iterable[Candidate], sets: Counter[str]
) -> tuple[str, ...]:
    """Return the `order` for services.choose in a drain: the preferred nodes, and then the nodes
    with the fewest `sets`."""
    nodes = [standby.node for standby in standbys]
    return (*preference.nodes, *sorted(nodes, key=lambda node: sets[node]))


def should_return(
    preference: Preference,
    candidates: Sequence[Candidate],
    drained: Collection[str],
    lease: int,
    *,
    fit_ms: float,
    is_rebooting: bool,
) -> bool:
    """Return whether the standby with this lease should request failback, under MOVES.

    `fit_ms` is how long it has been waiting without a failure or a drain. `is_rebooting` is true if
    any host has the turn to reboot."""
    if not preference.returns or fit_ms < preference.return_after_ms or is_rebooting:
        return False
    if not candidates or candidates[0].status is not QueueStatus.RUNS:
        return False
    if any(each.status.is_held for each in candidates):
        return False
    chosen = services.better(candidates, None, drained, preference.nodes)
    if chosen is None or chosen.node not in preference.nodes:
        return False
    return chosen.lease == lease and chosen.status is QueueStatus.WAITS


def drained_target(
    preference: Preference, candidates: Sequence[Candidate], drained: Collection[str]
) -> str | None:
    """Return the most preferred node to which the set would fail back after an undrain, or None."""
    leases, fit_ms = {each.node: each.lease for each in candidates}, preference.return_after_ms
    for node in preference.nodes:
        if node in drained and node in leases:
            others = set(drained) - {node}
            if should_return(
                preference, candidates, others, leases[node], fit_ms=fit_ms, is_rebooting=False
            ):
                return node
    return None
