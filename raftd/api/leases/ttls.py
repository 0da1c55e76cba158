"""Which TTLs the election timeouts support: `min_ms` and `check_session`.

Unless a lease is direct, nobody keeps it alive while there is no leader. `election_ms` is the
longest election timeout, and an election with a split vote takes two of them. It is 0 for a direct
lease.
"""

from __future__ import annotations

from raftd.api.leases.sessions import PART
from raftd.errors import Invalid
from raftd.node.requests.lease_times import LONG_TTL_MS, tick

MIN_TTL_MS = 1000


def min_ms(election_ms: int) -> int:
    """Return the minimum TTL of any lease."""
    return max(MIN_TTL_MS, 3 * election_ms + min(1000, election_ms // 2))


def check_session(ttl_ms: int, reserve_ms: int, election_ms: int) -> None:
    """Raise Invalid if an election could leave a session less than `reserve_ms`, the time that its
    client needs to stop."""
    if not MIN_TTL_MS <= ttl_ms <= LONG_TTL_MS:
        raise Invalid(f"the TTL of a session must be 1 to 60 s, not {ttl_ms / 1000:g} s")
    if not 0 <= reserve_ms < ttl_ms:
        raise Invalid(
            f"the time to stop must be at least 0 and less than the TTL ({ttl_ms / 1000:g} s)"
        )
    if _fits(ttl_ms, reserve_ms, election_ms):
        return
    if not election_ms:
        raise Invalid(
            f"a TTL of {ttl_ms / 1000:g} s, of which {reserve_ms / 1000:g} s are needed to stop,"
            " leaves too little time to renew it: use a longer TTL or a shorter time to stop"
        )
    remedies = []
    for longer in range(ttl_ms // 1000 * 1000 + 1000, LONG_TTL_MS + 1, 1000):
        # A client's reserve may be some ticks, which grow with the TTL.
        more_ms = min(reserve_ms / tick(ttl_ms), 5000) * (tick(longer) - tick(ttl_ms))
        if _fits(longer, int(reserve_ms + more_ms), election_ms):
            remedies.append(f"a TTL of {longer // 1000} s")
            break
    for shorter in range(min(election_ms, ttl_ms) // 100 * 100, 0, -100):
        if _fits(ttl_ms, reserve_ms, shorter):
            remedies.append(
                f"election_timeout_ms = [{shorter // 2}, {shorter}] and"
                f" heartbeat_interval_ms = {min(100, shorter // 8)} on all nodes"
            )
            break
    raise Invalid(
        f"a TTL of {ttl_ms / 1000:g} s, of which {reserve_ms / 1000:g} s are needed to stop, does"
        f" not outlast an election, which can take {2 * election_ms / 1000:g} s:"
        f" use {', or '.join(remedies) or 'a shorter time to stop'}"
    )


def _fits(ttl_ms: int, reserve_ms: int, election_ms: int) -> bool:
    """Return whether a session survives an election with `reserve_ms` to spare. When the leader
    fails, a keep-alive may be one tick overdue, and the next leader may need a tick to respond."""
    silence_ms = round(ttl_ms / PART + 2000 * tick(ttl_ms)) + 2 * election_ms
    return ttl_ms >= max(min_ms(election_ms), silence_ms + reserve_ms)
