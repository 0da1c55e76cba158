"""The steps of a reseed, on both nodes. test_checks.py reseeds whole nodes."""

from errno import EIO, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from raftd.errors import Refused
from raftd.node.admin.reseeding import Reseeding
from raftd.node.applying.snapshots import SnapshotFailed
from raftd.raft.configuration import Configuration
from raftd.raft.log import EntryType
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.raft import Busy
from raftd.raft.state import Role, Settings
from raftd.scheduler.future import Future
from raftd.state_machine.state_machine import StateLost
from raftd.storage.errors import DirectoryDamaged, StorageFailed
from raftd.wire.client_messages import FailedResponse, FetchRequest
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

DATA = b"0123456789"
SNAPSHOT = SnapshotMetadata(9, 2, Configuration(("n1", "n2")), len(DATA), "checksum")
RECEIVED = Path("received")
FULL = OSError(ENOSPC, "no space")
STEPS = ["write", "write", "write", "verify", "set_aside", "adopt", "remove", "taken", "restore"]


class Node(Steps):
    """A member that transfers snapshots in chunks of four bytes."""

    def __init__(self, scheduler, role, leader=None):
        super().__init__()
        self.leader = leader
        self.refusals = []
        """The responses that the next calls get instead of the leader's."""
        self.is_applied = Future.done(None)
        self.adopted = SNAPSHOT
        self.corruption = None
        self.state = SimpleNamespace(
            name="n2",
            role=role,
            leader="n1",
            contradiction=None,
            commit_index=9,
            log=SimpleNamespace(base_index=3),
            settings=Settings(snapshot_chunk_bytes=4),
        )
        disk = SimpleNamespace(
            snapshot_path=lambda: RECEIVED,
            snapshot_file=Path("newest"),
            write_snapshot=self.function("write"),
            remove_snapshot=self.function("remove"),
            open_snapshot=self.function("open", self._reader),
        )
        machine = SimpleNamespace(find_corruption=self.function("verify", lambda: self.corruption))
        given = core(scheduler, state=self.state, disk=disk, machine=machine)
        given.raft.snapshot_taken = self.function("taken")
        given.raft.propose = self.function("propose", (9, 2))
        applier = SimpleNamespace(
            restore=self.coroutine("restore"),
            when_applied=self.function("wait", lambda _: self.is_applied),
        )
        snapshots = SimpleNamespace(
            taking=trio.Lock(),
            adopt=self.coroutine("adopt", lambda *_: self.adopted),
            take=self.coroutine("take"),
        )
        history = SimpleNamespace(
            set_aside=self.coroutine("set_aside", Path("backup")), snapshots=lambda: ["newest"]
        )
        self.reseeding = Reseeding(given, self, applier, snapshots, history)

    def _reader(self):
        read = self.function("read", lambda offset, size: DATA[offset : offset + size])
        return SimpleNamespace(metadata=SNAPSHOT, read=read, close=self.function("close"))

    def call(self, peer, request, timeout, **_):
        assert peer == "n1"
        if self.refusals:
            return Future.done(FailedResponse(self.refusals.pop(0), "not now"))
        return self.leader.reseeding.handle_fetch(request)


@pytest.fixture
async def follower():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler, Role.FOLLOWER, Node(scheduler, Role.LEADER))


async def test_the_old_state_is_saved_before_the_leaders_snapshot_replaces_it(follower):
    assert await follower.reseeding.reseed() == ("newest", "backup")
    assert follower.calls == [
        ("write", RECEIVED, 0, b"0123"),
        ("write", RECEIVED, 4, b"4567"),
        ("write", RECEIVED, 8, b"89"),
        ("verify",),
        ("set_aside",),
        ("adopt", RECEIVED, SNAPSHOT),
        ("remove", RECEIVED),
        ("taken", SNAPSHOT, 3),
        ("restore", Path("newest"), 9),
    ]


async def test_the_leader_applies_a_new_entry_before_it_takes_the_snapshot(follower):
    await follower.reseeding.reseed()
    leader = follower.leader
    assert leader.calls[:2] == [("propose", [b""], EntryType.NO_OP), ("wait", 9)]
    assert leader.names[2:] == ["take", "open", "read", "read", "read", "close"]


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [
        ("role", Role.LEADER, "is the leader"),
        ("contradiction", "entry 3 differs", "cannot repair the log"),
        ("leader", None, "no leader"),
        ("commit_index", 8, "that entry 9 is committed"),
    ],
)
async def test_only_a_follower_that_has_committed_the_snapshot_reseeds(
    follower, field, value, reason
):
    setattr(follower.state, field, value)
    with pytest.raises(Refused, match=reason):
        await follower.reseeding.reseed()
    assert set(follower.names) <= {"write", "remove"}


async def test_a_reseed_waits_until_the_snapshot_is_committed(follower, nursery):
    follower.state.commit_index = 8
    nursery.start_soon(follower.reseeding.reseed)
    await trio.sleep(0.05)
    assert follower.names == STEPS[:3]
    follower.state.commit_index = 9
    await trio.sleep(0.05)
    assert follower.names == STEPS


@pytest.mark.parametrize(
    ("step", "error", "reason"),
    [
        ("write", FULL, "cannot store"),
        ("verify", FULL, "cannot save"),
        ("set_aside", FULL, "cannot save"),
        ("adopt", SnapshotFailed("invalid"), "cannot store"),
    ],
)
async def test_a_failed_step_keeps_the_state_and_removes_the_copy(follower, step, error, reason):
    follower.errors[step] = [error]
    with pytest.raises(Refused, match=reason):
        await follower.reseeding.reseed()
    assert follower.names == [*STEPS[: STEPS.index(step) + 1], "remove"]


async def test_a_corrupt_state_cannot_be_saved_and_is_not_replaced(follower):
    follower.corruption = "page 3 is malformed"
    with pytest.raises(Refused, match="page 3 is malformed"):
        await follower.reseeding.reseed()
    assert follower.names[3:] == ["verify", "remove"]


async def test_a_node_does_not_restore_its_own_snapshot_instead_of_the_leaders(follower):
    follower.adopted = SnapshotMetadata(9, 2, SNAPSHOT.configuration, len(DATA), "diverged")
    with pytest.raises(Refused, match="already has a snapshot"):
        await follower.reseeding.reseed()
    assert follower.names[-2:] == ["adopt", "remove"]


async def test_a_node_exits_if_it_loses_its_state_while_saving_it(follower):
    lost = StateLost(EIO, "cannot sync")
    follower.errors["set_aside"] = [lost]
    follower.reseeding._core.scheduler.fail = follower.function("exit")
    with pytest.raises(Refused, match="cannot sync"):
        await follower.reseeding.reseed()
    assert follower.calls[-2:] == [("exit", lost), ("remove", RECEIVED)]


async def test_a_failed_restore_is_reported(follower):
    follower.errors["restore"] = [DirectoryDamaged(RECEIVED, "corrupt")]
    with pytest.raises(Refused, match="cannot replace the state"):
        await follower.reseeding.reseed()


async def test_only_a_request_without_a_clear_answer_is_repeated(follower):
    follower.refusals = ["no-quorum", "unknown", "refused"]
    with pytest.raises(Refused, match="n1: not now"):
        await follower.reseeding.reseed()
    assert not follower.refusals
    assert trio.current_time() > 0, "it pauses between the attempts"


@pytest.mark.parametrize(
    ("step", "error", "reason"),
    [
        ("propose", Busy("busy"), "cannot take a snapshot"),
        ("take", SnapshotFailed("diverged"), "cannot take a snapshot"),
        ("open", DirectoryDamaged(RECEIVED, "corrupt"), "try again"),
        ("open", StorageFailed("open", RECEIVED, EIO), "cannot open"),
        ("read", FULL, "no space"),
    ],
)
async def test_a_leader_that_cannot_send_a_snapshot_refuses(follower, step, error, reason):
    leader = follower.leader
    leader.errors[step] = [error]
    with pytest.raises(Refused, match=reason):
        await leader.reseeding.handle_fetch(FetchRequest("", 0, 4))
    assert leader.names[-1] == step


async def test_only_a_leader_that_can_commit_sends_its_state(follower):
    with pytest.raises(Refused, match="no longer the leader"):
        await follower.reseeding.handle_fetch(FetchRequest("", 0, 4))
    follower.leader.is_applied = Future()
    with pytest.raises(Refused, match="not committed in time"):
        await follower.leader.reseeding.handle_fetch(FetchRequest("", 0, 4))


async def test_the_leader_sends_only_valid_chunks_of_the_snapshot_that_it_has_open(follower):
    leader = follower.leader
    fetch = leader.reseeding.handle_fetch
    assert (await fetch(FetchRequest("", 0, 100))).data == b"0123"
    assert (await fetch(FetchRequest("", 0, 2))).data == b"01"
    with pytest.raises(Refused, match="another node"):
        await fetch(FetchRequest("other", 4, 4))
    with pytest.raises(Refused, match="invalid offset"):
        await fetch(FetchRequest("checksum", 11, 4))
    assert (await fetch(FetchRequest("checksum", 6, 4))).data == b"6789"
    with pytest.raises(Refused, match="another node"):
        await fetch(FetchRequest("checksum", 6, 4))
    assert leader.names.count("close") == 2
