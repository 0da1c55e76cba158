"""A read is answered only from a state that has its read index, even if its query starts early."""

from errno import EIO
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftd.errors import Busy, NoQuorum
from raftd.node.requests.lanes import Floor
from raftd.node.requests.reads import RETRY_INTERVAL, Reads
from raftd.raft.overlap import MAX_ROUNDS
from raftd.raft.read_index import Witness
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Get, Range, encode
from raftd.state_machine.state_machine import StateLost
from raftd.wire.client_messages import ReadIndexRequest, ReadIndexResponse
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

GET = encode(Get(b"key"))


class Follower(Steps):
    """A follower with sessions, which has applied its whole log, up to entry 5."""

    has_sessions = True
    applied_index = 5

    def __init__(self, scheduler):
        super().__init__()
        log = SimpleNamespace(last_index=5)
        self.state = SimpleNamespace(name="n2", role=Role.FOLLOWER, leader="n1", log=log)
        machine = SimpleNamespace(read_now=self.function("read early", b"early"))
        self.core = core(scheduler, state=self.state, machine=machine)
        self.core.raft.witness = lambda: Witness("n2", 2, 5)
        scheduler.fail = self.function("exit")
        self.rounds = []
        self._waiters = []
        self.reads = Reads(self.core, self, self)
        self.reads._answer = self._answer

    def _answer(self, reads):
        for read in reads:
            self.reads.waiting.pop(read, None)
            read.set(b"state %d" % self.applied_index)

    def call(self, peer, request, timeout, **_):
        assert (peer, request) == ("n1", ReadIndexRequest(1000, 2, 5))
        self.rounds.append(Future())
        return self.rounds[-1]

    def trouble_with(self, peer):
        return None

    def when_applied(self, index):
        self._waiters.append((index, Future()))
        self.apply(self.applied_index)
        return self._waiters[-1][1]

    def apply(self, index):
        self.applied_index = index
        for wanted, waiter in self._waiters:
            if wanted <= index:
                waiter.set(None)

    async def read(self, query=GET, *, timeout=10, **options):
        read = self.reads.read(query, stale="floor" in options, timeout=timeout, **options)
        await wait_all_tasks_blocked()
        return read

    def respond(self, index, number=-1):
        self.rounds[number].set(ReadIndexResponse(index))


@pytest.fixture
async def follower():
    async with VirtualScheduler().open() as scheduler:
        yield Follower(scheduler)


@pytest.mark.parametrize(("index", "result"), [(5, b"early"), (6, b"state 6")])
async def test_an_early_result_counts_only_if_it_includes_the_read_index(follower, index, result):
    read = await follower.read()
    follower.apply(6)
    assert (follower.names, read.is_done) == (["read early"], False)
    follower.respond(index)
    assert read.result() == result
    assert (follower.reads.waiting, follower.core.machine_lock.value) == ({}, 1)


@pytest.mark.parametrize("obstacle", ["no sessions", "unapplied entry", "lock", "range"])
async def test_only_a_quick_query_on_an_idle_state_starts_early(follower, obstacle):
    follower.has_sessions = obstacle != "no sessions"
    follower.state.log.last_index += obstacle == "unapplied entry"
    if obstacle == "lock":
        follower.core.machine_lock.acquire_nowait()
    read = await follower.read(encode(Range(b"")) if obstacle == "range" else GET)
    follower.respond(6)
    assert not read.is_done
    follower.apply(6)
    assert (follower.calls, read.result()) == ([], b"state 6")


@pytest.mark.parametrize("error", [OSError(EIO, "unreadable"), StateLost(EIO, "corrupt")])
async def test_a_failed_early_query_is_repeated(follower, error):
    follower.errors["read early"] = [error]
    read = await follower.read()
    follower.respond(5)
    assert read.result() == b"state 5"
    assert ("exit" in follower.names) == isinstance(error, StateLost)


async def test_an_early_result_is_not_given_to_a_client_without_room(follower):
    read = await follower.read()
    read.recipient = SimpleNamespace(has_room=False)
    follower.respond(5)
    assert read.result() == b"state 5"


async def test_reads_beyond_the_limit_of_rounds_share_the_next_one(follower):
    reads = [await follower.read() for _ in range(MAX_ROUNDS + 2)]
    assert len(follower.rounds) == MAX_ROUNDS
    follower.respond(5)
    follower.respond(5)
    assert [read.is_done for read in reads] == [False] * (MAX_ROUNDS - 1) + [True] * 3


async def test_a_read_without_an_index_is_repeated_until_its_timeout(follower):
    read = await follower.read(timeout=1)
    follower.respond(None)
    await trio.sleep(1.5 * RETRY_INTERVAL)
    assert len(follower.rounds) == 2
    await trio.sleep(2)
    assert isinstance(read.error, NoQuorum)
    follower.respond(None)
    await trio.sleep(1)
    assert (len(follower.rounds), follower.reads.waiting) == (2, {})


async def test_a_stale_read_waits_for_its_floor_but_only_for_a_while(follower):
    impatient, expired, patient = [
        await follower.read(timeout=timeout, floor=Floor(6, until))
        for until, timeout in ((1, 10), (9, 1), (9, 10))
    ]
    assert len(follower.rounds) == 1, "one request makes the leader send its entries"
    assert not impatient.is_done
    await trio.sleep(2)
    assert (impatient.result(), type(expired.error), patient.is_done) == (b"state 5", Busy, False)
    follower.apply(6)
    assert (patient.result(), follower.reads._behind) == (b"state 6", {})
