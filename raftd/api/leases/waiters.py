"""Finds the lock waiters that this node must stop renewing while it cannot apply entries.

Such a waiter would never learn that it has the lock, and would block everybody behind it. After one
TTL its lease is therefore no longer renewed, and eventually expires. Nothing is deleted or revoked.
A session that is first in this node's own state counts as a holder, and stays alive.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftd.api.leases.sessions import ServedSession
from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.node.requests.lease_times import tick
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.queries import Claim, Claims


def may_be_stuck(node: Node, session: ServedSession) -> bool:
    """Return whether `stuck_waiters` has to decide about this session."""
    is_holder = session.place is not None and not session.place.before
    return node.lag.seconds * 1000 >= session.held.ttl_ms and not is_holder


async def stuck_waiters(node: Node, sessions: Sequence[ServedSession]) -> set[int]:
    """Return the IDs of the sessions that wait for a lock, even if the state has diverged."""
    timeout = tick(min(session.held.ttl_ms for session in sessions))
    claims: dict[int, list[Claim]] = {}
    try:
        answer = await node.reads.read(queries.encode(queries.Locks()), stale=True, timeout=timeout)
    except CallFailed:
        found = Claims((), 0)
    else:
        found = queries.decode_answer(answer)
    for claim in found.claims:
        claims.setdefault(claim.lease, []).append(claim)
    return {session.id for session in sessions if _waits(session, claims.get(session.id, []))}


def _waits(session: ServedSession, claims: list[Claim]) -> bool:
    told_to_wait = session.place.token if session.place else None
    if any(not claim.before and claim.token != told_to_wait for claim in claims):
        return False
    return bool(claims) or session.wants_lock
