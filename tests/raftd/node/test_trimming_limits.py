"""Which parts of the history the leader trims, for their age, their size, or lack of space."""

from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from raftd.errors import NoQuorum
from raftd.node.admin.trimming import GRACE_S, POLL_INTERVAL, RECENT_MS, STEP_INTERVAL, Trimming
from raftd.node.core import NodeSettings
from raftd.raft.state import Role, Settings
from raftd.state_machine.kv.commands import decode_command, encode
from raftd.state_machine.kv.queries import Extent, Latest, Trimmed, decode_query

NOW_S = 1_000_000
MAX_AGE_S = 1000
NOT_RECENT_S = RECENT_MS // 1000 + 1
PART = 10_000
NOTHING = Extent(0, 0, 0, 0, 0, 0)


class Leader:
    """Each revision is one part of the history, which may have the size of three parts."""

    def __init__(self):
        self.history = []
        self.last_applied = self.trimmed_to = self.reads = 0
        self.trims = {}
        """The time of each trim, by its revision."""
        self.events = []
        self.has_quorum = True
        self.state = SimpleNamespace(role=Role.LEADER)
        self.clock = SimpleNamespace(now=lambda: NOW_S, reached=lambda: NOW_S)
        self.space = SimpleNamespace(
            is_short=False,
            excess_bytes=lambda _: 0,
            overdraft_bytes=0,
            ledger=SimpleNamespace(margin_bytes=1024 * PART),
        )
        settings = NodeSettings(Settings(), history_bytes=3 * PART, history_age=MAX_AGE_S)
        given = SimpleNamespace(settings=settings, state=self.state, machine=self, clock=self.clock)
        recorder = SimpleNamespace(trimmed=self.events.append)
        self.trimming = Trimming(given, self, self, self.space, recorder)

    def write(self, count=1, *, age_s=0, written=PART, retained=PART, freed=PART):
        for _ in range(count):
            self.last_applied += 1
            time_ms = (NOW_S - age_s) * 1000
            self.history.append(Extent(self.last_applied, 1, written, time_ms, retained, freed))

    def run_short(self, excess_bytes):
        """Report a shortage that lasts until the next trim."""
        began = self.last_applied
        self.space.is_short = True
        self.space.excess_bytes = lambda index: excess_bytes if index <= began else 0

    async def read(self, query, *, stale, timeout):
        await trio.lowlevel.checkpoint()
        assert stale
        self.reads += 1
        wanted = decode_query(query)
        if isinstance(wanted, Latest):
            return encode(Trimmed(self.trimmed_to) if self.trimmed_to else NOTHING)
        after = max(wanted.after, self.trimmed_to)
        later = [extent for extent in self.history if extent.last > after]
        return encode(later[0] if later else NOTHING)

    async def propose(self, command, *, uid, timeout):
        await trio.lowlevel.checkpoint()
        if not self.has_quorum:
            raise NoQuorum("no leader")
        revision = decode_command(command).revision
        assert revision > self.trimmed_to
        self.trimmed_to = revision
        self.trims[revision] = trio.current_time()
        self.last_applied += 1

    async def trimmed_after(self, seconds=2 * POLL_INTERVAL):
        await trio.sleep(seconds)
        return self.trimmed_to


@pytest.fixture
async def leader(nursery):
    leader = Leader()
    nursery.start_soon(leader.trimming.run)
    await trio.sleep(POLL_INTERVAL / 2)  # the tests act between two polls
    return leader


@pytest.mark.parametrize(("reached", "trimmed"), [(NOW_S, 1), (NOW_S - 5, 0), (None, 0)])
async def test_an_age_counts_only_as_far_as_a_majority_of_the_clocks_agree(
    leader, reached, trimmed
):
    leader.clock.reached = lambda: reached
    for age_s in (MAX_AGE_S + 1, MAX_AGE_S, MAX_AGE_S + 1):
        leader.write(age_s=age_s)
    assert await leader.trimmed_after() == trimmed


@pytest.mark.parametrize(("age_s", "kept"), [(0, 12), (NOT_RECENT_S, 3)])
async def test_recent_history_may_be_four_times_as_large(leader, age_s, kept):
    leader.write(14, age_s=age_s)
    assert await leader.trimmed_after() == 14 - kept
    assert leader.trimming.old_versions_bytes == kept * PART
    assert leader.trims[2] - leader.trims[1] > 0
    await trio.sleep(2 * POLL_INTERVAL)
    reads = leader.reads
    assert (await leader.trimmed_after(), leader.reads) == (14 - kept, reads)
    assert leader.trimming.old_versions_bytes == kept * PART


@pytest.mark.parametrize("clock", ["now", "reached"])
async def test_history_is_recent_if_either_clock_says_so(leader, clock):
    setattr(leader.clock, clock, lambda: NOW_S + NOT_RECENT_S)
    leader.write(12)
    assert await leader.trimmed_after() == 0


async def test_trimming_hurries_only_while_it_is_far_behind(leader):
    leader.write(24)
    assert await leader.trimmed_after() == 12
    assert list(leader.trims) == [5, 8, 10, 11, 12]
    assert leader.trims[10] == leader.trims[5]
    assert 0 < leader.trims[12] - leader.trims[11] < STEP_INTERVAL


async def test_watchers_get_time_to_read_a_large_deletion(leader):
    leader.write(written=100, retained=20 * PART)
    assert await leader.trimmed_after(7) == 0
    leader.write()
    assert await leader.trimmed_after(GRACE_S - 7) == 0
    assert await leader.trimmed_after() == 1


async def test_the_newest_part_is_spared_until_it_has_stopped_growing(leader):
    leader.write(written=20 * PART, retained=20 * PART)
    assert await leader.trimmed_after(7) == 0
    leader.last_applied = 2
    leader.history[0] = replace(leader.history[0], last=2, count=2)
    assert await leader.trimmed_after(GRACE_S - 1) == 0
    leader.last_applied += 1
    assert await leader.trimmed_after(3) == 2


@pytest.mark.parametrize(
    ("is_short", "freed", "grows"), [(False, PART, True), (True, 100, True), (True, PART, False)]
)
async def test_the_last_part_grows_unless_its_space_is_needed(leader, is_short, freed, grows):
    leader.space.is_short = is_short
    leader.write(freed=freed)
    await trio.sleep(POLL_INTERVAL)
    leader.last_applied = 2
    leader.history[0] = replace(leader.history[0], last=2, count=2)
    await trio.sleep(POLL_INTERVAL)
    assert len(leader.trimming._parts) == (1 if grows else 2)


async def test_only_the_leader_trims_and_it_retries_a_failed_command(leader):
    leader.has_quorum = False
    leader.write(age_s=2 * MAX_AGE_S)
    assert await leader.trimmed_after() == 0
    leader.state.role = Role.FOLLOWER
    leader.has_quorum = True
    assert (await leader.trimmed_after(), leader.trimming.old_versions_bytes) == (0, 0)
    leader.state.role = Role.LEADER
    assert await leader.trimmed_after() == 1


@pytest.mark.parametrize(
    ("freed", "excess_bytes", "overdraft_bytes", "trimmed"),
    [
        (PART, 0, PART, 0),
        (PART, 2 * PART, 0, 2),
        (PART, 4 * PART, 0, 4),
        (PART, 5 * PART, 0, 0),
        (PART, 5 * PART, PART, 1),
        (PART, 9 * PART, 9 * PART, 4),
        (PART // 5, 5 * PART, PART, 0),
    ],
)
async def test_a_lasting_shortage_takes_only_the_history_that_helps(
    leader, freed, excess_bytes, overdraft_bytes, trimmed
):
    leader.write(4, freed=freed)
    await trio.sleep(GRACE_S + 2)
    leader.run_short(excess_bytes)
    leader.space.overdraft_bytes = overdraft_bytes
    assert await leader.trimmed_after(GRACE_S - 1) == 0
    assert await leader.trimmed_after(4) == trimmed
    assert len(leader.events) == bool(trimmed)


async def test_separate_short_shortages_take_no_history(leader):
    leader.write(4)
    for _ in range(3):
        leader.run_short(PART)
        await trio.sleep(GRACE_S - 2)
        leader.space.is_short = False
        assert await leader.trimmed_after() == 0


async def test_a_shortage_from_recent_writes_takes_old_history_immediately(leader):
    leader.write(4)
    await trio.sleep(GRACE_S + 2)
    leader.write(2)
    leader.run_short(2 * PART)
    leader.trimmed_to = 1  # by an administrator, so this part frees nothing
    assert await leader.trimmed_after() == 3
