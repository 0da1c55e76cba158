"""`confirm_locks` proves that a session which has passed its deadline still has its locks.

A renewal is no such proof. While the session's node was partitioned, its keys may have been
deleted, and the voters' copies of the leases follow a revocation only with a delay. The locks are
confirmed only if all of these conditions hold:

1. A majority of the voters has renewed the lease, and none of the responses reports it as lost.
2. This node has applied the highest index in those responses.
3. In that state, the lease is open and holds each lock, and the first lock's token is unchanged.

Any two majorities share a voter, so that state includes every entry that a majority had applied
when the call began. No leader is needed. tests/simulation/model/resumptions.pml checks these rules.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from raftd.api.base.access import Action, Caller, check
from raftd.api.base.limits import within
from raftd.api.leases.leases import Leases
from raftd.api.leases.lock_queue import KEY_DELETED
from raftd.api.leases.locks import MAX_NAME_BYTES, Locks
from raftd.api.leases.sessions import LeaseValidity
from raftd.errors import LeaseLost
from raftd.state_machine.kv.queries import Claim

MAX_LOCKS = 10_000


async def confirm_locks(
    leases: Leases,
    locks: Locks,
    lease: int,
    names: Sequence[bytes],
    token: int,
    *,
    caller: Caller,
    timeout: float,
) -> LeaseValidity:
    """Renew a direct lease, and return until when it has the locks. Raises LeaseLost if it has lost
    one of them, and another CallFailed if that is unknown."""
    check(caller, Action.ADMINISTER)
    within("lease", lease)
    within("units", len(names), 1, MAX_LOCKS)
    for name in names:
        within("units", len(name), 1, MAX_NAME_BYTES)
    deadline = trio.current_time() + timeout
    held = await leases.renew_and_catch_up(lease, caller=caller, timeout=timeout)
    for name in names:
        seconds_left = max(0.0, deadline - trio.current_time())
        claims = await locks.list(name, stale=True, caller=caller, timeout=seconds_left)
        _check_claim(claims, lease, token if name == names[0] else None)
    return held


def _check_claim(claims: Sequence[Claim], lease: int, token: int | None) -> None:
    """Raise LeaseLost unless the lease is open and holds the lock, with `token` if that is set."""
    own = next((claim for claim in claims if claim.lease == lease), None)
    if own is None or own.before or token not in {None, own.token}:
        raise LeaseLost(lease, KEY_DELETED)
    if own.closed:
        raise LeaseLost(lease, own.closed)
