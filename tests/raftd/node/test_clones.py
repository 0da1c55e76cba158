"""The decisions of the clone check and of the search for duplicates, for each possible response.

test_fallback.py and test_duplicates.py move whole clusters.
"""

from types import SimpleNamespace

import pytest
import trio

from raftd.node.peers import duplicates
from raftd.node.peers.clones import Clones, IsClone
from raftd.node.peers.routes import Routes
from raftd.raft.configuration import Configuration
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import CloneRequest, CloneResponse
from raftd.wire.codec import Envelope
from tests.raftd.node.core import core
from tests.raftd.scheduler.virtual import VirtualScheduler

OWN = SimpleNamespace(name="n1", cluster_id=b"cluster", node_id=b"id1", incarnation=5)


class Node:
    """n1 of three. Each member has the addresses "stored NAME" and "file NAME"."""

    def __init__(self, scheduler):
        self.responses = {}
        """By address. The other addresses are unreachable."""
        self.asked = []
        self.requests = []
        names = ("n1", "n2", "n3")
        self.state = SimpleNamespace(
            name="n1", leader=None, peers=names[1:], configuration=Configuration(names)
        )
        self.routes = Routes(SimpleNamespace(set_peer=lambda *_: None))
        self.routes.stored = {name: f"stored {name}" for name in names}
        self.routes.configured = {name: f"file {name}" for name in names[1:]}
        for name in names[1:]:
            self.routes.store(name, f"stored {name}", prefers_file=False)
        self.route = self.routes.get("n2")
        disk = SimpleNamespace(
            identity=OWN,
            path="data",
            document=SimpleNamespace(format=99),
            known_peers={"n2": SimpleNamespace(node_id=b"id2", incarnation=7)},
        )
        self.clones = Clones(core(scheduler, state=self.state, disk=disk), self.routes, self._ask)

    async def _ask(self, peer, request, timeout, address):
        address = address or self.routes.get(peer).address
        self.asked.append(address)
        self.requests.append(request)
        await trio.sleep(0.001)
        if self.responses.get(address) is None:
            raise Unreachable("no response")
        return SimpleNamespace(message=CloneResponse(self.responses[address]))

    def move(self, *, is_confirmed=True, leader="n2"):
        """Use the address from the file for n2."""
        self.route.uses_file = True
        self.route.is_confirmed = is_confirmed
        self.state.leader = leader
        self.clones.note_moved_majority()

    async def answer(self, request, *, sender="n2", cluster_id=b"cluster"):
        envelope = Envelope(cluster_id, sender, request.node_id, request.incarnation, "n1", request)
        return (await self.clones.answer(envelope, "192.0.2.9")).start

    def duplicated(self):
        return [fact.subject for fact in self.clones.duplicates.facts()]


@pytest.fixture
async def node():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


async def test_a_member_is_called_only_after_it_has_responded_to_the_check(node):
    await node.clones.clear("n3")
    node.responses["stored n2"] = "same"
    assert not node.clones.may_call("n2")
    for _ in range(2):
        await node.clones.clear("n2")
    assert (node.clones.may_call("n2"), node.clones.may_call("n3")) == (True, False)
    assert node.requests == [CloneRequest(b"id1", 5)] * 2
    node.clones.repeat("n2")
    assert not node.clones.may_call("n2")


async def test_a_node_that_no_member_has_reached_waits_briefly_for_the_others(node, nursery):
    node.responses["stored n2"] = "none"
    nursery.start_soon(node.clones.run)
    await trio.sleep(0.2)
    assert not node.clones.may_call("n2")
    assert node.asked.count("stored n2") == 1 < node.asked.count("stored n3")
    with trio.fail_after(1):
        await node.clones.clear("n2")
    assert node.clones.may_call("n2")


@pytest.mark.parametrize(
    ("move", "address"),
    [
        (None, "stored n2"),
        ({"is_confirmed": False}, "stored n2"),
        ({"leader": None}, "stored n2"),
        ({"leader": None}, "file n2"),
    ],
)
async def test_a_node_exits_if_a_member_reaches_another_instance_of_it(move, address):
    with pytest.RaisesGroup(IsClone, flatten_subgroups=True):
        async with VirtualScheduler().open() as scheduler:
            node = Node(scheduler)
            node.responses = {"stored n2": "same", "file n2": "same", address: "other"}
            if move is not None:
                node.move(**move)
            await node.clones.clear("n2")


async def test_a_node_that_has_served_after_a_move_stays_apart_from_the_old_hosts(node):
    node.responses = {"stored n2": "other", "file n2": "same", "stored n3": "other"}
    node.move()
    await node.clones.clear("n2")
    for _ in range(2):
        await node.clones.clear("n3")
    assert (node.clones.may_call("n2"), node.clones.may_call("n3")) == (True, False)
    assert node.asked == ["file n2", "stored n3"]
    assert (node.route.avoids_stored, node.routes.get("n3").avoids_stored) == (False, True)


@pytest.mark.parametrize(
    ("move", "stored", "file", "start"),
    [
        (None, "other", "same", "other"),
        (None, None, "same", "none"),
        ({}, "other", "same", "other"),
        ({}, "same", "other", "other"),
        ({"is_confirmed": False}, "same", "other", "same"),
        ({"is_confirmed": False}, None, "other", "other"),
        ({}, "same", None, "same"),
        ({}, None, None, "none"),
    ],
)
async def test_a_member_reports_which_instance_it_reaches(node, move, stored, file, start):
    node.responses = {"stored n2": stored, "file n2": file}
    found = []
    node.clones.on_found = lambda *copy: found.append(copy)
    if move is not None:
        node.move(**move)
    assert await node.answer(CloneRequest(b"id2", 8)) == start
    assert (node.asked[0], node.requests[0]) == ("stored n2", CloneRequest(b"id2", 8, True))
    assert found == ([("n2", "192.0.2.9")] if start == "other" else [])


@pytest.mark.parametrize(
    ("cluster_id", "node_id", "incarnation", "start"),
    [
        (b"cluster", b"id1", 5, "same"),
        (b"cluster", b"id1", 6, "other"),
        (b"cluster", b"id2", 6, "none"),
        (b"foreign", b"id1", 6, "none"),
    ],
)
async def test_a_node_recognizes_another_instance(node, cluster_id, node_id, incarnation, start):
    request = CloneRequest(node_id, incarnation, is_passed_on=True)
    assert await node.answer(request, cluster_id=cluster_id) == start
    assert node.duplicated() == (["n1"] if start == "other" else [])
    await trio.sleep(duplicates.MEMORY)
    assert not node.duplicated()


@pytest.mark.parametrize(
    ("stored", "file", "is_duplicate"),
    [
        ("other", "same", True),
        ("other", "other", False),
        ("other", None, False),
        ("same", "same", False),
        ("none", "same", False),
    ],
)
async def test_only_two_different_instances_are_a_duplicate(node, stored, file, is_duplicate):
    node.responses = {"stored n2": stored, "file n2": file}
    assert not await node.clones.duplicates.survey()
    assert not node.asked
    node.move()
    assert await node.clones.duplicates.survey() == is_duplicate
    assert (node.route.avoids_stored, bool(node.duplicated())) == (is_duplicate, is_duplicate)
    assert node.requests[0] == CloneRequest(b"id2", 7, is_passed_on=True)


@pytest.mark.parametrize("stores_new_address", [False, True])
async def test_a_duplicate_is_reported_until_it_has_long_been_silent(node, stores_new_address):
    survey = node.clones.duplicates.survey
    node.responses = {"stored n2": "other", "file n2": "same"}
    node.move()
    await survey()
    if stores_new_address:
        node.routes.store("n2", "file n2", prefers_file=False)
    del node.responses["file n2"]
    await trio.sleep(duplicates.MEMORY)
    assert await survey()
    node.responses.clear()
    assert await survey()
    assert node.routes.get("n2").avoids_stored != stores_new_address
    await trio.sleep(duplicates.MEMORY)
    assert not await survey()
    assert not node.routes.get("n2").avoids_stored


async def test_an_old_host_is_avoided_until_the_member_responds_at_its_new_address(node):
    node.route.avoids_stored = True
    await node.clones.duplicates.survey()
    assert (node.asked, node.route.avoids_stored) == (["stored n2"], True)


async def test_a_node_that_exits_at_its_start_sends_no_probe(node, nursery):
    node.move()
    nursery.start_soon(node.clones.duplicates.run)
    await trio.sleep(duplicates.INTERVAL - 0.5)
    assert not node.asked
    await trio.sleep(1)
    assert node.asked == ["stored n2"]


async def test_a_node_that_has_moved_looks_for_itself_at_its_stored_address(node):
    node.routes.configured["n1"] = "file n1"
    node.responses["stored n1"] = "other"
    await node.clones.duplicates.survey()
    assert node.duplicated() == ["n1"]
    assert node.requests == [CloneRequest(b"id1", 5, is_passed_on=True)]
