"""Membership changes and drains, in clusters of real nodes in virtual time."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.errors import NoQuorum, NoSuchMember, OutcomeUnknown, Refused
from raftd.raft.changes import (
    AddMember,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    SetAddress,
)
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType
from raftd.raft.messages import AppendEntriesRequest
from raftd.raft.state import Role
from raftd.wire import codec, record
from raftd.wire.client_messages import MembersRequest
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.lagging import lose_entries
from tests.raftd.node.membership import add, change, voters


def _told(caplog: pytest.LogCaptureFixture, text: str) -> list[str]:
    """The journal's kinds of event of all records with that text."""
    return [record.raftd.event for record in caplog.records if text in record.getMessage()]  # type: ignore[attr-defined]


async def test_a_cluster_grows_from_one_voter_to_three_and_shrinks_again(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Any node accepts a change. A removed leader transfers leadership, and reports its removal."""
    caplog.set_level("INFO")
    async with running(tmp_path, 1) as cluster:
        await cluster["n1"].put("a", "1")
        for name in ("n2", "n3"):
            await add(cluster, name)
        assert voters(cluster["n3"]) == ("n1", "n2", "n3")
        await until(lambda: len(_told(caplog, "the voters are now n1, n2, n3")) == 3)
        assert set(_told(caplog, "the voters are now n1, n2, n3")) == {"member-changed"}
        assert await cluster["n3"].get("a") == "1"
        report = await change(cluster["n3"], RemoveMember("n1"))
        assert (report.before.tolerates, report.after.tolerates) == (1, 0)
        leader = await cluster.leader(among=["n2", "n3"])
        await leader.put("b", "2")
        gone = cluster["n1"].node.core.state
        await until(lambda: gone.is_removed and gone.role is Role.FOLLOWER)
        with pytest.raises(Refused, match="n1 was removed from the cluster; use another node"):
            await cluster["n1"].put("c", "3")
        status = await cluster["n1"].node.status(timeout=1)
        assert (status.removed, status.role) == (True, "removed")
        assert status.reason is not None
        assert "n1 was removed from the cluster" in status.reason
        other = "n2" if leader.name == "n3" else "n3"
        await change(cluster[other], RemoveMember(leader.name))
        await cluster.leader(among=[other])
        await cluster[other].put("d", "4")


def hold_answer(cluster: Cluster, host: Host, kind: type, until_then: Callable[[], bool]) -> None:
    """To a request of that kind, until the condition is true."""
    handler = cluster.network.handlers[host.name]

    async def answer(data: bytes, certified: str | None) -> bytes | None:
        reply = await handler(data, certified)
        request = codec.decode(data).message
        if isinstance(request, kind) and not getattr(request, "dry_run", False):
            await until(until_then)
        return reply

    cluster.network.handlers[host.name] = answer  # type: ignore[assignment]


async def test_a_follower_knows_that_the_leader_was_removed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The follower closes its connection to the removed leader, and so loses the response."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        asked, _ = await cluster.followers()
        dialled = cluster.network.dialled
        hold_answer(
            cluster, leader, MembersRequest, lambda: (asked.name, leader.name) not in dialled
        )
        report = await change(asked, RemoveMember(leader.name))
        assert report.index is not None
        assert leader.name not in report.after.voters
        assert leader.name not in report.addresses


async def test_the_outcome_of_a_change_is_unknown_if_an_uncommitted_entry_replaces_it(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Another node may still have the change, and commit it as the next leader."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        raft, state = leader.node.core.raft, leader.node.core.state
        last, term = state.log.last_index, state.current_term
        for follower in await cluster.followers():
            lose_entries(follower)

        async def replace() -> None:
            await until(lambda: state.log.last_index > last)
            cluster.network.isolate(leader.name, cluster.names)
            place = (last + 1, term + 1, EntryType.NO_OP)
            entries = (Entry(*place, record.encode(*place, b"", 0)),)
            request = AppendEntriesRequest(term + 1, last, term, last, 1, entries)
            other = next(name for name in cluster.names if name != leader.name)
            raft.receive(other, request)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(replace)
            with pytest.raises(OutcomeUnknown):
                await change(leader, AddMember("n4", "tcp://n4.test:1"))
        assert state.log.term(last + 1) == term + 1


@pytest.mark.long
async def test_a_removed_node_learns_it_and_a_restart_remembers(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The node is partitioned during its removal, so only the other members can tell it.
    pitfalls 18 and 49"""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        gone = next(host for host in await cluster.followers())
        cluster.network.isolate(gone.name, cluster.names)
        term = leader.node.core.state.current_term
        await trio.sleep(10)
        await change(leader, RemoveMember(gone.name))
        cluster.network.heal()
        await until(lambda: gone.disk.standing.removed_at > 0)
        await cluster.crash(gone.name)
        cluster.network.isolate(gone.name, cluster.names)
        await cluster.start(gone.name)
        await trio.sleep(30)
        assert gone.node.core.state.is_removed
        assert gone.role is Role.FOLLOWER
        assert leader.node.core.state.current_term == term


@pytest.mark.parametrize("voter", [pytest.param(True, marks=pytest.mark.long), False])
async def test_a_readmitted_name_is_a_new_member_and_its_old_directory_is_refused(
    autojump_clock: MockClock, tmp_path: Path, voter: bool
) -> None:
    """The node is wiped, removed and admitted again, without any write in between. pitfalls 7, 8
    and 9"""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        old = next(host for host in await cluster.followers())
        await cluster.crash(old.name)
        kept = tmp_path / "kept"
        shutil.move(old.directory, kept)
        await cluster.start(old.name)  # wiped: refused by all
        await trio.sleep(10)
        assert old.node.core.state.log.last_index == 0
        await cluster.crash(old.name)
        shutil.rmtree(old.directory)
        await change(leader, RemoveMember(old.name))
        await add(cluster, old.name, voter=voter)
        assert await cluster[old.name].get("a", stale=True) == "1"
        assert leader.name not in cluster[old.name].node.peers.refused
        await cluster.crash(old.name)
        shutil.rmtree(cluster[old.name].directory)
        shutil.move(kept, cluster[old.name].directory)
        await cluster.start(old.name)
        await until(lambda: cluster[old.name].node.core.state.is_removed)
        others = [name for name in cluster.names if name != old.name]
        await (await cluster.leader(among=others)).put("b", "2")


async def test_a_dead_voter_is_replaced_in_one_step(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        dead, other = await cluster.followers()
        await cluster.crash(dead.name)
        await trio.sleep(3)
        report = await change(other, ReplaceMember(dead.name, "n4", "tcp://n4.test:1"))
        assert report.index is not None
        assert report.after.voters == tuple(sorted({leader.name, other.name, "n4"}))
        assert (report.before.may_fail, report.after.may_fail) == (0, 1)
        await cluster.join("n4", report.index)
        await until(lambda: voters(leader) == report.after.voters)
        assert leader.node._contacts.addresses.keys() == {other.name, "n4"}


async def test_a_change_that_would_lose_the_quorum_is_refused_unless_forced(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        dead, other = await cluster.followers()
        await cluster.crash(dead.name)
        await trio.sleep(3)
        for dry_run in (True, False):
            report = await change(other, RemoveMember(other.name), dry_run=dry_run)
            assert report.forcible
            assert report.index is None
            assert report.refused is not None
            assert f"only {leader.name} responds, and 2 are needed" in report.refused
        assert len(voters(leader)) == 3
        with pytest.raises((Exception,), match="timed out waiting for the membership change"):
            await change(leader, RemoveMember(other.name), force=True, timeout=2)
        await cluster.start(dead.name)
        await until(lambda: len(voters(leader)) == 2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("what", "why"),
    [
        (RemoveMember("n9"), "there is no member n9"),
        (PromoteMember("n1"), "n1 is already a voter"),
        (AddMember("n1", "tcp://x.test:1"), "n1 is already a member"),
    ],
)
async def test_an_impossible_change_is_refused_even_if_forced(
    autojump_clock: MockClock, tmp_path: Path, what: MembershipChange, why: str
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        report = await change(cluster["n2"], what, force=True)
        assert not report.forcible
        assert (report.refused or "").startswith(why)


@pytest.mark.parametrize(
    "what",
    [AddMember("a b", "tcp://x.test:1"), AddMember("n4", "udp://x:1"), SetAddress("n1", "")],
)
async def test_names_and_addresses_are_checked(
    autojump_clock: MockClock, tmp_path: Path, what: MembershipChange
) -> None:
    async with running(tmp_path, 1) as cluster:
        await cluster.leader()
        with pytest.raises(Refused):
            await change(cluster["n1"], what)


async def test_a_change_without_a_leader_fails_with_no_quorum(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        for name in ("n2", "n3"):
            await cluster.crash(name)
        await trio.sleep(5)
        with pytest.raises(NoQuorum):
            await change(cluster["n1"], RemoveMember("n2"), timeout=1)


async def test_a_demoted_leader_transfers_leadership(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 28"""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await change(leader, DemoteMember(leader.name))
        other = await cluster.leader(among=[name for name in cluster.names if name != leader.name])
        await other.put("a", "1")
        status = await other.node.status(timeout=1)
        (demoted,) = [each for each in status.members if each.name == leader.name]
        assert (demoted.role, demoted.membership, demoted.voter) == ("learner", "learner", False)
        await change(other, PromoteMember(leader.name))
        await until(lambda: len(voters(other)) == 3)


async def test_a_changed_address_is_used_immediately_and_after_a_restart(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The address in the log takes precedence over the initial configuration."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        moved, other = await cluster.followers()
        address = "tcp://elsewhere.test:7"
        report = await change(leader, SetAddress(moved.name, address))
        assert report.index is not None
        await until(lambda: cluster.network.dialled.get((other.name, moved.name)) == address)
        await cluster.crash(other.name)
        await cluster.start(other.name)
        assert cluster.network.dialled[other.name, moved.name] == address


async def test_a_leader_whose_address_changes_lets_another_node_lead(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It does not listen there before it is restarted, so the others could not ask it."""
    async with running(tmp_path) as cluster:
        moved = await cluster.leader()
        await change(moved, SetAddress(moved.name, "tcp://elsewhere.test:7"))
        assert moved.node.core.state.leader not in {None, moved.name}


async def test_changes_wait_for_their_turn(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path, 5) as cluster:
        leader = await cluster.leader()
        async with trio.open_nursery() as nursery:
            for name in [name for name in cluster.names if name != leader.name][:2]:
                nursery.start_soon(change, leader, RemoveMember(name))
        assert len(voters(leader)) == 3


async def test_a_change_that_cannot_be_committed_blocks_the_next(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        state = leader.node.core.state
        leader.node.core.raft.change_membership(RemoveMember("n1"))
        cluster.network.isolate(leader.name, cluster.names)
        report = await change(leader, RemoveMember("n2"), timeout=0.2)
        assert "one change at a time" in (report.refused or "")
        assert isinstance(state.configuration, Configuration)
        with pytest.raises(Exception, match="one change at a time"):
            leader.node.core.raft.change_membership(RemoveMember("n2"))


# ---- leadership


@pytest.mark.long
async def test_a_drained_node_gives_up_leadership_and_stays_drained_after_a_restart(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """A transfer to the drained node is refused, and the status shows the drain."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        asked = next(host for host in await cluster.followers())
        who = await asked.node.drain(leader.name, drained=True, force=False, timeout=5)
        assert who == leader.name
        others = [name for name in cluster.names if name != leader.name]
        second = await cluster.leader(among=others)
        await cluster.crash(leader.name)
        await cluster.start(leader.name)
        await trio.sleep(2)
        with pytest.raises(Refused, match=f"{leader.name} is drained"):
            await second.node.transfer_leadership(leader.name, timeout=5)
        with pytest.raises(Refused, match=f"{leader.name} is drained"):
            await cluster[leader.name].node.transfer_leadership(leader.name, timeout=5)
        assert await second.node.transfer_leadership(None, timeout=5) in others
        status = await asked.node.status(timeout=1)
        assert {each.name for each in status.members if each.drained} == {leader.name}
        await cluster.crash(others[0])
        await trio.sleep(10)
        assert cluster[leader.name].role is not Role.LEADER
        await cluster[leader.name].node.drain(None, drained=False, force=False, timeout=5)
        await cluster.crash(others[1])
        await cluster.start(others[0])
        await cluster.leader()


async def test_changing_the_drain_of_an_unreachable_member_is_refused(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The others have a quorum, so the error does not speak of one."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        away = next(host for host in await cluster.followers()).name
        del cluster.network.dialled[leader.name, away]
        with pytest.raises(Refused, match=f"{away} does not respond"):
            await leader.node.drain(away, drained=False, force=False, timeout=5)


async def test_the_last_voter_that_can_lead_is_not_drained(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        for host in await cluster.followers():
            await host.node.drain(None, drained=True, force=False, timeout=5)
        with pytest.raises(Refused, match="no other voter can become the leader now"):
            await leader.node.drain(None, drained=True, force=False, timeout=5)
        with pytest.raises(NoSuchMember):
            await leader.node.drain("n9", drained=True, force=False, timeout=5)
        assert leader.role is Role.LEADER


@pytest.mark.long
async def test_voters_that_back_off_do_not_prevent_a_drain(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        for host in cluster.hosts.values():
            host.node.core.health.backoff.begin("it lost leadership 3 times")
        await follower.node.drain(None, drained=True, force=False, timeout=5)
        await leader.node.drain(None, drained=True, force=False, timeout=5)
        await until(lambda: [host.node.core.health.rank for host in cluster.leaders()] == [1])


@pytest.mark.long
async def test_a_higher_priority_takes_over(autojump_clock: MockClock, tmp_path: Path) -> None:
    """The node must have been running for a while first. A node of priority 0 never leads here."""
    async with running(tmp_path, priorities={"n1": 0, "n2": 1, "n3": 5}) as cluster:
        await until(lambda: [host.name for host in cluster.leaders()] == ["n3"])
        await cluster.crash("n3")
        await until(lambda: [host.name for host in cluster.leaders()] == ["n2"])
        began = trio.current_time()
        await cluster.start("n3")
        await until(lambda: [host.name for host in cluster.leaders()] == ["n3"])
        assert trio.current_time() - began > 10
        await trio.sleep(60)
        assert [host.name for host in cluster.leaders()] == ["n3"]
