"""io.raftd.Snapshots.Take reports whether its snapshot has all acknowledged writes."""

import pytest

from raftd import errors
from tests.raftd.varlink.fake_node import SNAPSHOT
from tests.raftd.varlink.handler_calls import ROOT


async def test_take_waits_for_a_linearizable_read(socket, node):
    reply = await socket.call("Snapshots.Take", ROOT)
    assert (reply["stale"], reply["stale_reason"]) == (False, None)
    await socket.call("Snapshots.Take", ROOT, timeout_ms=500)
    assert (node.stale, node.timeouts) == ([False, False], [3.0, 0.5])


@pytest.mark.parametrize("failure", [errors.NoQuorum, errors.Busy, errors.Refused])
async def test_take_works_if_the_read_fails(socket, node, failure):
    node.unreadable = failure("the reason")
    reply = await socket.call("Snapshots.Take", ROOT)
    assert (reply["stale"], reply["stale_reason"]) == (True, "the reason")
    assert reply["snapshot"]["sha256"] == SNAPSHOT.sha256


async def test_a_snapshot_that_is_older_than_the_read_is_stale(socket, node):
    while len(node.log) < SNAPSHOT.last_included_index:
        node.append()
    assert not (await socket.call("Snapshots.Take", ROOT))["stale"]
    node.append()
    assert (await socket.call("Snapshots.Take", ROOT))["stale"]
