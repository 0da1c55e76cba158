"""A node permits no lease before it has read the old voters from its state, and looked for them."""

from types import SimpleNamespace

import msgspec
import pytest
import trio

from raftd.errors import NoQuorum, Refused
from raftd.node.admin import old_cluster
from raftd.node.peers import old_voters
from raftd.scheduler.future import Future
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import encode
from tests.raftd.node.steps import Steps

ADDRESSES = {name: f"tcp://{name}.test:7001" for name in ("a", "b", "c")}


class Node(Steps):
    """A new member, whose state is empty until `receive_snapshot`."""

    waits_for_old_cluster = False

    def __init__(self, monkeypatch):
        super().__init__()
        self.items = ()
        self.running = {"a", "b"}
        self._has_state = Future()
        survey = self.coroutine("survey", lambda *_: old_voters.Survey(self.running, set()))
        monkeypatch.setattr(old_voters, "survey", survey)
        given = SimpleNamespace(disk=SimpleNamespace(identity=SimpleNamespace(name="n4")))
        self.old_cluster = old_cluster.OldCluster(given, self, None, self, None, self)

    def receive_snapshot(self, value=None):
        value = value or msgspec.json.encode(old_voters.OldVoters(ADDRESSES))
        self.items = (queries.Item(b"key", value, 1, 1, 1, 0),)
        self._has_state.set(None)

    def when_applied(self, index):
        return self._has_state

    async def read(self, query, *, stale, timeout):
        assert stale
        return await self.coroutine("read", encode(queries.Items(self.items, False, 1)))()

    def wait_for_old_cluster(self):
        self.waits_for_old_cluster = True


@pytest.fixture
async def node(monkeypatch, nursery):
    node = Node(monkeypatch)
    await nursery.start(node.old_cluster.run)
    return node


async def test_a_new_member_looks_for_the_old_voters_of_its_first_snapshot(node):
    with pytest.raises(NoQuorum, match="still starting"):
        await node.old_cluster.permit_grant(1)
    node.errors["read"] = [NoQuorum("busy")]
    node.receive_snapshot()
    with pytest.raises(Refused, match="grants no lease"):
        await node.old_cluster.permit_grant(1)
    assert node.names == ["read", "read", "survey"]


@pytest.mark.parametrize("change", ["minority", "deleted key"])
async def test_the_finding_ends_with_the_old_majority_or_with_the_key(node, change):
    node.receive_snapshot()
    await trio.sleep(1)
    assert len(list(node.old_cluster.facts())) == 1
    if change == "minority":
        node.running = {"a"}
    else:
        node.items = ()
    await trio.sleep(old_cluster.INTERVAL_S)
    assert not list(node.old_cluster.facts())


async def test_an_invalid_record_is_ignored(node):
    node.receive_snapshot(b"[")
    assert await node.old_cluster.permit_grant(1) == 1
    assert node.names == ["read"]
