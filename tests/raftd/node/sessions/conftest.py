import pytest
import trio

from tests.raftd.node.sessions.members import NAMES, SETTLE, Members


@pytest.fixture
async def members(scheduler):
    """Three voters that have started, without a leader and without a lease."""
    members = Members(scheduler)
    for name in NAMES:
        members.start(name)
    await trio.sleep(SETTLE)
    return members
