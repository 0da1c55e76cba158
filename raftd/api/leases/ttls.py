"""Which TTLs are long enough: `min_ms` and `check_session`."""

from __future__ import annotations

from raftd.api.leases.sessions import PART
from raftd.errors import Invalid
from raftd.node.requests.lease_times import LONG_TTL_MS, tick

MIN_TTL_MS = 1000


def min_ms(election_ms: int) -> int:
    """Return the minimum TTL of a lease that is not direct. Nobody keeps such a lease alive while
    there is no leader. `election_ms` is the longest election timeout."""
    return max(MIN_TTL_MS, 3 * election_ms + min(1000, election_ms // 2))


def check_session(ttl_ms: int, reserve_ms: int) -> None:
    """Raise Invalid unless a direct lease can be renewed before only `reserve_ms` are left, the
    time that its client needs to stop."""
    if not MIN_TTL_MS <= ttl_ms <= LONG_TTL_MS:
        raise Invalid(f"the TTL of a session must be 1 to 60 s, not {ttl_ms / 1000:g} s")
    if not 0 <= reserve_ms < ttl_ms:
        raise Invalid(
            f"the time to stop must be at least 0 and less than the TTL ({ttl_ms / 1000:g} s)"
        )
    # A renewal may be one tick overdue, and its response may take another tick.
    renewal_ms = round(ttl_ms / PART + 2000 * tick(ttl_ms))
    if ttl_ms < renewal_ms + reserve_ms:
        raise Invalid(
            f"a TTL of {ttl_ms / 1000:g} s, of which {reserve_ms / 1000:g} s are needed to stop,"
            " leaves too little time to renew it: use a longer TTL or a shorter time to stop"
        )
