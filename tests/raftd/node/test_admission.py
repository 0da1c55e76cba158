"""Which messages `Admission` accepts, for each state of the membership and of the disk.

test_peers.py and test_strangers.py send such messages to whole nodes.
"""

import math
from errno import ENOSPC
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import trio

from raftd.node.peers import admission
from raftd.node.peers.admission import Admission, NotAdmitted, NotSaved, Removed, Replaced, Unknown
from raftd.raft.configuration import Configuration
from raftd.raft.messages import AppendEntriesResponse, TimeoutNowRequest
from raftd.raft.state import Role
from raftd.storage.disk import DiskFull, PeerIdentity
from raftd.wire.client_messages import DrainRequest, ReportRequest
from raftd.wire.codec import Envelope
from tests.raftd.node.core import core
from tests.raftd.raft import rpcs
from tests.raftd.raft.lone import THREE, in_role
from tests.raftd.scheduler.virtual import VirtualScheduler

CLUSTER = b"cluster"
HEARTBEAT = rpcs.append(1)
RESPONSE = AppendEntriesResponse(1, True, 1)
WITHOUT_N2 = Configuration(("n1", "n3"))
NEW_N2 = Configuration(THREE, since={"n2": 2})


def node_id(since):
    return since.to_bytes(8, "big") + b"randomly"


def envelope(message=HEARTBEAT, sender="n2", *, since=0, start=5, recipient_id=b""):
    return Envelope(CLUSTER, sender, node_id(since), start << 32, "n1", message, recipient_id)


class Node:
    """n1, a follower in a cluster of three that has committed entry 1 of 2."""

    def __init__(self, scheduler):
        self.state = in_role(Role.FOLLOWER, log=[1, 1])["n1"].state
        self.state.commit_index = 1
        identity = SimpleNamespace(
            name="n1", cluster_id=CLUSTER, node_id=bytes(16), membership_index=0
        )
        self.disk = SimpleNamespace(identity=identity, known_peers={}, remember_peer=self._store)
        self.delay = 0
        self.error = None
        self.writes = 0
        scheduler.run = self._write
        given = core(scheduler, state=self.state, disk=self.disk)
        self.health = given.health
        self.admission = Admission(given)

    async def _write(self, function, *arguments):
        self.writes += 1
        await trio.sleep(self.delay)
        if self.error is not None:
            raise self.error
        return function(*arguments)

    def _store(self, name, *identity):
        self.disk.known_peers[name] = PeerIdentity(*identity)

    def change(self, members, *, is_committed):
        self.state.configurations.append((2, members))
        self.state.commit_index = 2 if is_committed else 1

    def follow(self, leader):
        self.state.leader = leader
        self.state.last_leader_contact = trio.current_time()

    def admits(self, sent):
        return self.admission.admits(sent, sent.sender)

    async def remember(self, sent, timeout=1):
        await self.admission.remember(sent, trio.current_time() + timeout)


@pytest.fixture
async def node(autojump_clock):
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


@pytest.mark.parametrize("message", [HEARTBEAT, rpcs.vote(2), TimeoutNowRequest(1, 1)])
async def test_a_removed_member_is_heard_only_while_it_leads(node, message):
    """A leader that has removed itself must still be able to transfer its leadership."""
    await node.remember(envelope())
    node.change(WITHOUT_N2, is_committed=True)
    node.follow("n2")
    assert node.admits(envelope(message))
    with pytest.raises(Unknown):
        node.admits(envelope(ReportRequest()))
    for leader in ("n3", None):
        node.follow(leader)
        with pytest.raises(Removed):
            node.admits(envelope(message))


async def test_a_member_takes_part_in_the_algorithm_until_its_removal_is_committed(node):
    await node.remember(envelope())
    node.change(WITHOUT_N2, is_committed=False)
    node.follow("n3")
    assert node.admits(envelope())
    assert node.admits(envelope(RESPONSE))
    for request in (ReportRequest(), DrainRequest(True, True, 1000)):
        with pytest.raises(Unknown):
            node.admits(envelope(request))


async def test_a_newcomer_is_heard_only_without_a_leader_or_as_the_leader_that_it_became(node):
    newcomer = envelope(sender="n4", since=9)
    for leader in ("n2", "n4"):
        node.follow(leader)
        with pytest.raises(Unknown):
            node.admits(newcomer)
    await trio.sleep(60)
    assert not node.admits(newcomer)
    await node.remember(newcomer)
    node.follow("n4")
    assert node.admits(newcomer)
    node.follow("n2")
    with pytest.raises(Unknown):
        node.admits(newcomer)


async def test_the_only_voter_hears_and_responds_to_a_newcomer_only_if_that_knows_its_id(node):
    stranger = envelope(sender="n4", since=9)
    assert node.admission.may_know(stranger)
    node.change(Configuration(("n1",), learners=("n2",)), is_committed=True)
    with pytest.raises(NotAdmitted, match="the only voter"):
        node.admits(stranger)
    informed = envelope(sender="n4", since=9, recipient_id=node.disk.identity.node_id)
    assert not node.admits(informed)
    may_know = [node.admission.may_know(sent) for sent in (stranger, informed, envelope())]
    assert may_know == [False, True, True]


async def test_a_newcomer_replaces_a_known_member_only_if_the_log_confirms_that(node):
    await node.remember(envelope())
    successor = envelope(since=2, start=1)
    assert node.admits(successor)
    await node.remember(successor)
    assert node.admission.met("n2") == PeerIdentity(node_id(0), 5 << 32)
    with pytest.raises(NotAdmitted, match="is not the member"):
        node.admits(envelope(RESPONSE, since=2))

    node.change(NEW_N2, is_committed=False)
    assert node.admission.met("n2") is None
    assert not node.admits(successor)
    await node.remember(successor)
    assert node.admission.met("n2") == PeerIdentity(node_id(2), 1 << 32)
    with pytest.raises(NotAdmitted, match="different node ID"):
        node.admits(envelope(start=6))


async def test_only_the_newest_start_of_a_member_is_accepted(node):
    for start in (5, 6):
        assert not node.admits(envelope(start=start))
        await node.remember(envelope(start=start))
        assert node.admits(envelope(start=start))
    await node.remember(envelope(start=5))
    assert node.writes == 2
    copy = msgspec.structs.replace(envelope(), incarnation=(6 << 32) + 1)
    for sent in (envelope(start=5), copy):
        with pytest.raises(NotAdmitted, match="old copy"):
            node.admits(sent)


async def test_a_node_learns_from_a_sender_that_it_was_wiped_or_replaced(node):
    with pytest.raises(NotAdmitted, match="wiped"):
        node.admits(envelope(recipient_id=node_id(0)))
    with pytest.raises(Replaced) as raised:
        node.admits(envelope(recipient_id=node_id(7)))
    assert raised.value.since == 7


async def test_a_member_is_remembered_although_strangers_have_filled_the_list(node, monkeypatch):
    monkeypatch.setattr(admission, "MAX_PEERS", 1)
    await node.remember(envelope(sender="n4", since=9))
    with pytest.raises(NotAdmitted, match="too many"):
        node.admits(envelope(sender="n5", since=9))
    assert not node.admits(envelope())


async def test_a_slow_disk_admits_nobody_and_collects_no_queue_of_writes(node):
    node.delay = 10
    began = trio.current_time()
    for sender in ("n2", "n3"):
        with pytest.raises(NotSaved):
            await node.remember(envelope(sender=sender))
        assert not node.admits(envelope(sender=sender))
    assert (trio.current_time(), node.health.identity_save_began) == (began + 2, began)
    await trio.sleep(30)
    assert [*node.disk.known_peers] == ["n2"]
    assert node.health.identity_save_began == math.inf


async def test_a_full_disk_is_reported_for_a_while_or_until_an_identity_is_saved(node):
    node.error = DiskFull("write", Path("/nonexistent/peers"), ENOSPC)
    for pause in (admission.UNSAVED_S, 0):
        assert node.admission.unsaved_identity is None
        with pytest.raises(DiskFull):
            await node.remember(envelope())
        assert "disk full" in node.admission.unsaved_identity
        await trio.sleep(pause)
    node.error = None
    await node.remember(envelope())
    assert node.admission.unsaved_identity is None
