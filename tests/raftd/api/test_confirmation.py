"""A suspended session is confirmed only if it still holds each of its locks."""

from functools import partial
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from raftd.api.base.access import Caller
from raftd.api.leases.confirmation import confirm_locks
from raftd.errors import Invalid, LeaseLost
from raftd.state_machine.kv.queries import Claim

FIRST = Claim(b"first", 7, 20, 0, 0, "n1", 0, b"", "")
SECOND = replace(FIRST, lock=b"second", token=21)


def confirming(*claims):
    """Return `confirm_locks` on a node that has these claims once it has caught up."""
    leases = AsyncMock()

    async def list_claims(name, *, stale, caller, timeout):
        assert leases.renew_and_catch_up.await_count == 1
        assert stale, "a confirmation must work without a leader"
        assert 0 < timeout <= 5
        return [claim for claim in claims if claim.lock == name]

    locks = AsyncMock(list=list_claims)
    return partial(confirm_locks, leases, locks, caller=Caller(0), timeout=5)


async def test_only_the_token_of_the_first_lock_is_compared():
    assert await confirming(FIRST, SECOND)(7, [b"first", b"second"], 20)
    with pytest.raises(LeaseLost, match="its key was deleted"):
        await confirming(FIRST, SECOND)(7, [b"first", b"second"], 21)


@pytest.mark.parametrize("change", [{"lease": 8}, {"before": 1}, {"closed": "maintenance"}])
async def test_one_lost_lock_fails_the_confirmation(change):
    with pytest.raises(LeaseLost, match=change.get("closed", "its key was deleted")):
        await confirming(FIRST, replace(SECOND, **change))(7, [b"first", b"second"], 20)


@pytest.mark.parametrize("lease, name", [(-1, b"first"), (7, b"")])
async def test_an_invalid_lease_or_name_is_refused(lease, name):
    with pytest.raises(Invalid):
        await confirming(FIRST)(lease, [name], 20)
