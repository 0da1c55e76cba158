"""What the leader waits for before it responds about a lease. Its log and its state are fakes."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from msgspec.structs import replace

from raftd.errors import NoQuorum, Refused
from raftd.node.requests.keep_alives import MAX_IN_FLIGHT
from raftd.node.requests.lease_times import founding_wait
from raftd.node.requests.leases import Leases
from raftd.raft.raft import Busy
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.commands import LeaseAge, LeaseEnd
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.wire.client_messages import KeepAliveRequest, KeepAliveResponse, ReadIndexResponse
from tests.raftd.node.core import core

SHORT = Lease(1, 1, 3000, 0, "", "n1", 0)
LONG = Lease(2, 2, 100_000, 40_000, "", "n1", 0)
DIRECT = Lease(3, 3, 3000, 0, "", "n1", 0, direct=True)
CHOSEN = Lease(77, 4, 9000, 0, "", "n1", 0, client="app")
ALIVE = KeepAliveResponse((), ())


class Leader:
    """Stands for the state, the applier, the reads and the tickets of a leader."""

    def __init__(self, scheduler):
        self.name = "n1"
        self.role = Role.LEADER
        self.leader = self.name
        self.current_term = 1
        self.term_start_index = self.applied_index = 10
        self.commit_index = self.promised_index = self.read_index = 10
        self.stored = [SHORT, LONG, DIRECT, CHOSEN]
        self.entry_revision = 5
        self.read_s = self.round_s = 0
        self.appended = []
        self.tickets = self
        self.core = core(scheduler, state=self)
        self.core.raft.witness = lambda: SimpleNamespace(term=1, saved_index=10)
        self.core.raft.propose = self._propose
        self.voters = Mock(renew=AsyncMock(return_value=ALIVE))
        self.voters.voter.leases = {DIRECT.id: DIRECT}
        writes = SimpleNamespace(encode=lambda body, _uid: body)
        self.leases = Leases(self.core, self, self, writes, None, self.voters)
        scheduler.in_task(self.leases.run)

    def _propose(self, payloads):
        self.appended += payloads
        return self.applied_index + 1, self.current_term

    def has_appended(self, command):
        return commands.encode(command) in self.appended

    async def apply(self, *stored):
        self.stored = stored
        self.commit_index = self.promised_index = self.applied_index = self.applied_index + 1
        self.core.progressed.unpark_all()
        await trio.sleep(0.01)

    async def when_applied(self, index):
        while self.applied_index < index:
            await self.core.progressed.park()

    async def ask(self, _request, _sender, *, needs_index):
        await trio.sleep(self.round_s)
        has_index = needs_index or self.read_index is None
        return ReadIndexResponse(self.read_index if has_index else 0)

    async def read(self, query, *, stale, timeout):
        assert stale, "a second round would delay each keep-alive"
        await trio.sleep(self.read_s)
        request = queries.decode_query(query)
        if isinstance(request, commands.Get):
            return [SimpleNamespace(modified=self.entry_revision)]
        leases = [lease for lease in self.stored if request.ids is None or lease.id in request.ids]
        return queries.encode(LeasesFound(tuple(leases), self.applied_index))

    async def keep_alive(self, *leases, **options):
        """Send a keep-alive, and return its future when the leader has done all that it can."""
        response = self.leases.keep_alive([lease.id for lease in leases], 5, **options)
        await trio.sleep(0.01)
        return response


@pytest.fixture
async def leader(scheduler, monkeypatch):
    monkeypatch.setattr(queries, "decode_items", lambda items: SimpleNamespace(items=items))
    leader = Leader(scheduler)
    await trio.sleep(1.01)
    return leader


async def test_a_keep_alive_counts_while_the_leader_waits_for_the_majority(leader):
    await trio.sleep(2)
    leader.round_s = 3
    assert await leader.leases.keep_alive([SHORT.id], 5) == ALIVE
    end = LeaseEnd(1, ((SHORT.id, SHORT.granted),))
    assert not leader.has_appended(end)
    await trio.sleep(1)
    assert leader.appended.count(commands.encode(end)) == 1


async def test_a_leader_that_is_replaced_while_it_reads_ends_no_lease(leader):
    await trio.sleep(3.1)
    await leader.apply(*leader.stored)
    leader.read_s = 0.5
    await trio.sleep(0.3)
    leader.appended.clear()
    leader.role = Role.FOLLOWER
    await trio.sleep(2)
    assert not leader.appended


async def test_a_revocation_that_a_follower_may_have_committed_is_awaited(leader):
    leader.promised_index = leader.read_index = 11
    response = await leader.keep_alive(CHOSEN)
    await leader.apply()
    assert response.result() == KeepAliveResponse((CHOSEN.id,), ())


async def test_a_slow_disk_of_the_leader_does_not_delay_a_lease_that_it_knows(leader):
    leader.commit_index = leader.read_index = 11
    response = await leader.keep_alive(CHOSEN)
    assert response.result() == KeepAliveResponse((), (), ((CHOSEN.id, CHOSEN.ttl_ms),))


@pytest.mark.parametrize(
    "from_voters", [ALIVE, KeepAliveResponse((3,), ()), KeepAliveResponse((), ((3, "why"),))]
)
async def test_the_voters_decide_about_a_direct_lease(leader, from_voters):
    leader.voters.renew.return_value = from_voters
    response = await leader.keep_alive(SHORT, DIRECT)
    leader.voters.renew.assert_awaited_once_with([DIRECT.id])
    assert response.result() == from_voters


async def test_a_long_lease_is_renewed_only_by_a_committed_entry(leader):
    response = await leader.keep_alive(LONG)
    assert leader.has_appended(LeaseAge(1, ((LONG.id, LONG.granted, 0),)))
    assert not response.is_done
    leader.commit_index += 1
    leader.core.progressed.unpark_all()
    assert await response == ALIVE


async def test_a_long_lease_that_was_closed_before_the_keep_alive_is_reported(leader):
    leader.commit_index = leader.read_index = 11
    response = await leader.keep_alive(LONG)
    await leader.apply(replace(LONG, closed="why"))
    assert response.result() == KeepAliveResponse((), ((LONG.id, "why"),))
    leader.appended.clear()
    await leader.keep_alive(LONG)
    assert not leader.appended


@pytest.mark.parametrize("change", [{"role": Role.FOLLOWER}, {"current_term": 3}])
@pytest.mark.parametrize("commit_index", [10, 11])
async def test_an_entry_of_another_term_does_not_renew_a_long_lease(leader, change, commit_index):
    response = await leader.keep_alive(LONG)
    vars(leader).update(change, commit_index=commit_index)
    leader.core.progressed.unpark_all()
    with trio.fail_after(1), pytest.raises(NoQuorum, match="no longer the leader"):
        await response


async def test_a_full_log_fails_the_renewal_of_a_long_lease(leader):
    leader.core.raft.propose = Mock(side_effect=Busy("too many uncommitted entries"))
    response = await leader.keep_alive(LONG)
    assert isinstance(response.error, NoQuorum)


async def test_a_remote_client_needs_its_current_entry_to_renew_a_lease(leader):
    client = {"client": "app", "entry_revision": 5}
    response = await leader.keep_alive(SHORT, **client)
    assert response.result() == ALIVE
    await trio.sleep(2)
    leader.read_index = 11
    response = await leader.keep_alive(SHORT, **client)
    leader.entry_revision = 11
    await leader.apply(*leader.stored)
    assert isinstance(response.error, Refused)
    assert await leader.leases.age_ms(SHORT, 1) >= 2000


async def test_a_request_without_an_entry_revision_renews_no_lease_of_a_remote_client(leader):
    assert await leader.leases.handle_keep_alive(KeepAliveRequest((SHORT.id,), 1000)) == ALIVE
    with pytest.raises(NoQuorum, match="feature level"):
        await leader.leases.handle_keep_alive(KeepAliveRequest((SHORT.id, CHOSEN.id), 1000))


async def test_short_leases_do_not_queue_behind_long_ones(leader):
    for _ in range(MAX_IN_FLIGHT):
        await leader.keep_alive(LONG, has_long=True)
    response = await leader.keep_alive(SHORT)
    assert response.result() == ALIVE


async def test_merged_direct_renewals_get_the_grace_period_only_on_request(leader):
    leader.voters.renew = Mock(side_effect=lambda *_, **__: Future())
    leader.leases.renew_direct([3], 1)
    leader.leases.renew_direct([3], 1, grace=True)
    assert [call.kwargs["grace"] for call in leader.voters.renew.mock_calls] == [False, True]


async def test_the_age_of_a_lease_comes_from_whoever_tracks_it(leader):
    await leader.keep_alive(SHORT)
    await trio.sleep(1)
    assert await leader.leases.age_ms(SHORT, 1) == pytest.approx(1010, abs=1)
    assert await leader.leases.age_ms(replace(SHORT, granted=9, age_ms=7), 1) == 7
    assert await leader.leases.age_ms(replace(SHORT, id=9, age_ms=7), 1) == 7
    leader.voters.voter.age.side_effect = [2.5, -10]
    assert [await leader.leases.age_ms(DIRECT, 1) for _ in range(2)] == [2500, 0]
    leader.current_term = 2
    leader.term_start_index = 11
    with pytest.raises(NoQuorum):
        await leader.leases.age_ms(SHORT, 1)


async def test_the_wait_after_a_restore_is_the_longer_of_two(leader):
    assert leader.leases.restore_wait_ms() == 0
    await leader.apply(replace(LONG, id=FOUNDING, age_ms=0))
    await trio.sleep(5)
    assert founding_wait() - 5 <= leader.leases.restore_wait_ms() / 1000 < founding_wait() - 4
    leader.leases.wait_for_old_cluster()
    assert leader.leases.restore_wait_ms() / 1000 == pytest.approx(founding_wait(), abs=0.01)


async def test_a_lease_is_not_gone_before_the_leader_has_applied_the_read_index(leader):
    """A follower may have applied the grant first, and already reported it to its client."""
    granted = replace(SHORT, id=11, granted=11)
    missing = replace(SHORT, id=9, granted=9)
    leader.commit_index = leader.read_index = 11
    response = await leader.keep_alive(DIRECT, granted, missing)
    assert not response.is_done
    await leader.apply(DIRECT, granted)
    assert response.result() == KeepAliveResponse((missing.id,), ())


async def test_a_former_leader_neither_ends_nor_renews_a_lease(leader):
    leader.leases._times.overdue = Mock(return_value=[SHORT])
    leader.role = Role.FOLLOWER
    await trio.sleep(2)
    assert not leader.appended
    with pytest.raises(NoQuorum):
        await leader.leases.handle_keep_alive(KeepAliveRequest((SHORT.id,), 1000))
