"""Which sessions a node stops renewing while it cannot apply entries."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftd.api.leases import waiters
from raftd.api.leases.sessions import LeaseValidity, Place, ServedSession
from raftd.errors import Busy
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.queries import Claim, Claims


def session_of(lease, place=None):
    session = ServedSession(LeaseValidity.since(0, lease, 3000))
    if place is not None:
        session.move(place)
    return session


@pytest.mark.parametrize(
    ("lag", "place", "may_be_stuck"),
    [(2.9, None, False), (3, None, True), (3, Place(1, 7), True), (60, Place(0, 7), False)],
)
def test_a_session_is_checked_after_one_ttl_unless_it_holds_its_lock(lag, place, may_be_stuck):
    node = SimpleNamespace(lag=SimpleNamespace(seconds=lag))
    assert waiters.may_be_stuck(node, session_of(1, place)) == may_be_stuck


async def test_without_a_readable_state_only_a_session_that_wants_a_lock_is_a_waiter():
    node = SimpleNamespace(reads=SimpleNamespace(read=AsyncMock(side_effect=Busy("slow"))))
    plain = session_of(1)
    queued = session_of(2)
    queued.wants_lock = True
    assert await waiters.stuck_waiters(node, [plain, queued]) == {2}
    assert node.reads.read.call_args.kwargs["stale"]


@pytest.mark.parametrize(
    ("waiters_before", "place", "is_stuck"),
    [
        ([], None, False),
        ([0], None, False),
        ([1], None, True),
        ([1, 0], Place(1, 10), False),
        ([0], Place(1, 10), True),
    ],
)
async def test_a_session_is_stuck_unless_it_may_know_that_it_holds_a_lock(
    waiters_before, place, is_stuck
):
    claims = [Claim(b"other", 2, 5, 0, 0, "n1", 0, b"", "")]
    for token, before in enumerate(waiters_before, 10):
        claims.append(Claim(b"job", 1, token, before, 0, "n1", 0, b"", ""))
    read = AsyncMock(return_value=commands.encode(Claims(tuple(claims), 20)))
    node = SimpleNamespace(reads=SimpleNamespace(read=read))
    stuck = await waiters.stuck_waiters(node, [session_of(1, place), session_of(2)])
    assert stuck == ({1} if is_stuck else set())
