"""Reports the status of this node (`report`), and polls all members for that of the `cluster`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

import msgspec
import trio

import raftd
from raftd.node.admin import member_status, speeds
from raftd.node.admin.data_size import DataSize
from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport, PeerReport, Vitals
from raftd.node.admin.spares import SpareVoters
from raftd.node.admin.write_test import OUTAGE_S, WriteTest
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.diagnosis import cluster
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.node.diagnosis.examination import Examination
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.node.requests.leases import Leases
from raftd.node.sessions.voter import Voter
from raftd.node.space.gauge import Gauge
from raftd.quantities import duration
from raftd.raft import quorum
from raftd.raft.state import Role
from raftd.reports import ClusterStatus, MemberStatus
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.state_hash import context_of
from raftd.wire.client_messages import ReportRequest, ReportResponse
from raftd.workloads.host_records import Inventory

_LOST = (
    "it has lost acknowledged entries, for example by running on an old copy of its data directory:"
    " restore the newest copy, or remove the member and add it again"
)


class StatusReporter:
    def __init__(
        self,
        core: Core,
        applier: Applier,
        peers: Peers,
        examination: Examination,
        lag: Lag,
        write_test: WriteTest,
        voter: Voter,
        leases: Leases,
        gauge: Gauge,
    ) -> None:
        self._core = core
        self._state = core.state
        self._health = core.health
        self._applier = applier
        self._peers = peers
        self._examination = examination
        self._lag = lag
        self._write_test = write_test
        self._voter = voter
        self._leases = leases
        self._gauge = gauge
        self._data_size = DataSize(core)
        self._started = trio.current_time()
        self._leader: tuple[str | None, int] = (None, 0)
        self._leader_since_ms: int | None = None
        self._leaderless_since = self._started

    async def run(self) -> None:
        """Note when this node first saw the current leader."""
        while True:
            leader = (self._state.leader, self._state.current_term)
            if leader != self._leader:
                if self._leader[0] is not None:
                    self._leaderless_since = trio.current_time()
                self._leader = leader
                self._lag.commits.record(trio.current_time())
                self._leader_since_ms = self._now_ms() if leader[0] is not None else None
            await self._core.roles_changed.park()

    def handle_report(self, request: ReportRequest) -> Future[ReportResponse]:
        """Respond to another node's request for this node's status."""
        if request.vitals:
            return self._core.scheduler.in_task(self._answer_with_vitals)
        if request.probe:
            return self._core.scheduler.in_task(self._answer_probe, request.probe)
        report = self.report()
        # Only this priority keeps leadership from a node with unrepaired files.
        if self._health.lacks_data:
            report = msgspec.structs.replace(report, priority=0)
        return Future.done(ReportResponse(msgspec.msgpack.encode(report)))

    async def _answer_probe(self, names: tuple[str, ...]) -> ReportResponse:
        links_ms = await speeds.probe(self._core, self._peers, names)
        report = msgspec.structs.replace(self.report(), links_ms=links_ms)
        return ReportResponse(msgspec.msgpack.encode(report))

    async def _answer_with_vitals(self) -> ReportResponse:
        began_ms = self._now_ms()
        vitals = await self._vitals(is_local=False)
        middle_ms = (began_ms + self._now_ms()) // 2  # of the round trip, as `poll` assumes
        report = msgspec.structs.replace(self.report(), vitals=vitals, time_ms=middle_ms)
        return ReportResponse(msgspec.msgpack.encode(report))

    async def _vitals(self, *, is_local: bool) -> Vitals:
        self._data_size.start()
        vitals = await self._examination.vitals(is_local=is_local)
        return msgspec.structs.replace(vitals, data_bytes=await self._data_size.total_bytes())

    def report(self) -> NodeReport:
        state = self._state
        now = trio.current_time()
        problem = self._health.problem or self._health.wrong_state
        context = context_of(self._core.machine)
        learner = not state.configuration.is_voter(state.name)
        role = "learner" if learner and state.role is Role.FOLLOWER else state.role.value
        if state.is_removed and state.role is not Role.LEADER:
            role = "removed"
        is_stalled = state.role is Role.LEADER and self._lag.uncommitted_s >= OUTAGE_S
        return NodeReport(
            name=state.name,
            version=raftd.__version__,
            role=role,
            term=state.current_term,
            leader=state.leader,
            leader_since_ms=self._leader_since_ms,
            first_index=state.log.first_index,
            last_index=state.persisted_index,
            commit_index=state.commit_index,
            applied_index=self._applier.applied_index,
            snapshot_index=state.snapshot.last_included_index,
            disk_used_bytes=self._core.disk.size_bytes,
            uptime_ms=int((now - self._started) * 1000),
            has_quorum=self._core.raft.has_quorum() and problem is None and not is_stalled,
            problem=problem or self._outside() or self._refused_by(),
            peers=self._followers(now),
            supports=self._core.settings.feature_level,
            feature_level=context.level,
            check_index=context.check_index,
            check_hash=context.check_hash,
            tables=context.tables,
            drained=self._core.disk.standing.drained,
            priority=self._health.priority,
            warning=self._examination.warning,
            time_ms=self._now_ms(),
            began_at=self._core.machine.began_at,
            uncommitted_ms=int(self._lag.uncommitted_s * 1000) if is_stalled else 0,
            failures=self._health.backoff.failures,
            save_ms=int(self._health.expected_save_s * 1000),
            last_save_ms=int(self._health.last_save_s * 1000),
            grace_ms=int(self._voter.grace_left * 1000),
            data_lost=self._health.data_lost,
            data_corrupt=bool(self._health.damage),
            is_unconfirmed=self._health.is_unconfirmed,
            restore_wait_ms=self._leases.restore_wait_ms(),
            handovers=True,
            due_index=self._lag.commits.due_index(now),
            voters=state.configuration.voters,
            outgoing_voters=state.configuration.outgoing_voters,
            is_disk_full=self._gauge.is_full,
        )

    def _followers(self, now: float) -> tuple[PeerReport, ...]:
        """Return what this node knows about its followers, if it is the leader."""
        followers = []
        for name, progress in self._state.progress.items():
            refused = self._peers.refused.get(name)
            if not refused and progress.has_lost:
                refused = _LOST
            last_contact_ms = int((now - progress.last_contact) * 1000)
            followers.append(PeerReport(name, progress.match_index, last_contact_ms, refused))
        return tuple(followers)

    def _now_ms(self) -> int:
        return int(self._core.wall_clock() * 1000)

    def _outside(self) -> str | None:
        """Return why this node does not take part in the cluster, or None."""
        state = self._state
        if state.is_removed:
            return (
                "was removed from the cluster: stop it, and delete its data directory once another"
                " member shows that the cluster can write and you have saved a copy"
            )
        if not state.configuration.members:
            why = self._examination.warning or "it is waiting for the leader to contact it"
            return self._refused_by() or f"has not heard from the cluster yet: {why}"
        return None

    def _refused_by(self) -> str | None:
        for peer, reason in self._peers.refused_by.items():
            return f"is refused by {peer}: {reason}"
        return None

    async def cluster(self, *, timeout: float) -> ClusterStatus:
        """Poll all other members, for at most `timeout` seconds, and combine their reports."""
        status, _ = await self.with_inventories(timeout=timeout)
        return status

    async def with_inventories(
        self, *, timeout: float
    ) -> tuple[ClusterStatus, dict[str, Inventory]]:
        """Like `cluster`, and also return the inventory of each member that has reported one."""
        state = self._state
        asked_ms = self._now_ms()
        deadline = trio.current_time() + timeout
        self._write_test.start()
        examined = self._core.scheduler.in_task(partial(self._vitals, is_local=True))
        reports = await poll(self._peers, state.peers, timeout, vitals=True)
        vitals = await examined
        if self._core.raft.has_quorum() or any(report.has_quorum for report in reports.values()):
            await self._write_test.wait(deadline)
        reports[state.name] = msgspec.structs.replace(
            self.report(), time_ms=asked_ms, vitals=vitals
        )
        spares = self._spares(reports)
        status = self._combine(reports, spares)
        leader = _leader(reports)
        followers = leader.peers if leader else ()
        refused = {follower.name for follower in followers if follower.refused}
        facts = ClusterFacts(
            status,
            reports,
            leader,
            state.configuration,
            self._core.settings.raft,
            refused=refused.union(self._peers.refused),
            refusing=self._peers.refused_by,
            broken_links=spares.broken_links if spares is not None else (),
        )
        inventories = {
            name: vitals.inventory
            for name, vitals in sorted(facts.vitals.items())
            if vitals.inventory is not None and state.configuration.has(name)
        }
        return msgspec.structs.replace(status, findings=cluster.findings(facts)), inventories

    async def poll_spares(self, names: Iterable[str], timeout: float) -> SpareVoters | None:
        """Poll these members to find the spare voters. Return None if no leader responds."""
        others = [name for name in names if name in self._state.peers]
        # A quiet node measures its disk only when it is asked for its vitals.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._gauge.measure)
            reports = await poll(self._peers, others, timeout, vitals=True)
        for name, report in reports.items():  # the links count only for a status
            reports[name] = msgspec.structs.replace(report, vitals=msgspec.UNSET)
        reports[self._state.name] = self.report()
        return self._spares(reports)

    def _spares(self, reports: dict[str, NodeReport]) -> SpareVoters | None:
        leader = _leader(reports)
        if leader is None:
            return None
        refused = self._peers.refused
        accepted = {name: report for name, report in reports.items() if name not in refused}
        return SpareVoters(leader, accepted, self._state.settings)

    def _combine(self, reports: dict[str, NodeReport], spares: SpareVoters | None) -> ClusterStatus:
        """Return the status of the cluster, given the reports of the members that responded."""
        state = self._state
        configuration = state.configuration
        own = reports[state.name]
        leader = _leader(reports)
        excluded = spares.excluded if spares is not None else {}
        members = []
        for name in configuration.members:
            report = reports.get(name)
            member = member_status.describe(name, report, leader, configuration, self._peers)
            members.append(msgspec.structs.replace(member, why_not_spare=excluded.get(name)))
        reason = self._why_not(leader, own, members)
        writable = reason is None
        # A node whose data files are deleted or corrupt works, but would not survive a restart.
        must_not_stop = {
            name for name, report in reports.items() if report.data_lost or report.data_corrupt
        }
        if spares is not None:
            must_not_stop |= spares.needed()
        failures_tolerated = 0
        if writable and spares is not None:
            failures_tolerated = spares.failures_tolerated
        leader_name = own.leader
        restore_wait_ms = 0
        if leader is not None:
            leader_name = leader.name
            restore_wait_ms = leader.restore_wait_ms
        return ClusterStatus(
            node=state.name,
            cluster_id=self._core.disk.identity.cluster_id.hex(),
            role=own.role,
            term=own.term,
            leader=leader_name,
            leader_since_ms=(leader or own).leader_since_ms,
            writable=writable,
            reason=reason,
            voters=len(configuration.voters),
            quorum=quorum.size(configuration.voters),
            failures_tolerated=failures_tolerated,
            must_not_stop=tuple(sorted(must_not_stop)),
            members=member_status.with_clocks(tuple(members), reports, own.time_ms),
            joint=configuration.is_joint,
            removed=state.is_removed,
            grace_ms=max(report.grace_ms for report in reports.values()),
            restore_wait_ms=restore_wait_ms,
        )

    def _why_not(
        self, leader: NodeReport | None, own: NodeReport, members: Sequence[MemberStatus]
    ) -> str | None:
        """Return why a write through this node would fail, or None if it would succeed."""
        if leader is not None and leader.has_quorum:
            return self._why_not_here(leader.name, own)
        if (outside := self._outside()) is not None:
            return f"{own.name} {outside}"
        if cause := self._why_no_quorum(own, members):
            return f"no quorum: {cause}"
        if leader is None:
            return (
                f"{own.leader} is the last known leader but does not respond to {own.name}"
                if own.leader is not None
                else "no leader yet: an election is in progress"
            )
        if leader.uncommitted_ms and not leader.problem:
            silence = duration(leader.uncommitted_ms)
            return f"{leader.name} is the leader but has not committed a write for {silence}"
        return (
            f"{leader.name} is the leader but"
            f" {leader.problem or 'has not reached a majority recently'}"
        )

    def _why_no_quorum(self, own: NodeReport, members: Sequence[MemberStatus]) -> str | None:
        configuration = self._state.configuration
        if self._state.is_only_voter and own.problem:
            return f"the only voter, {own.name}, has a problem: {own.problem}"
        if cause := _why_no_majority(configuration.voters, members):
            return cause
        if cause := _why_no_majority(configuration.outgoing_voters, members):
            return f"the membership change also needs the previous voters: {cause}"
        return None

    def _why_not_here(self, leader: str, own: NodeReport) -> str | None:
        """Return why this node cannot write although the leader works, or None."""
        state = self._state
        is_cut_off = state.leader is None and self._outside() is None
        if is_cut_off and trio.current_time() - self._leaderless_since >= OUTAGE_S:
            if (why := self._peers.unsaved_identity) is not None:
                return f"{state.name} cannot follow the leader, {leader}: {why}"
            return f"{state.name} receives no messages from the leader, {leader}"
        # A new cluster reaches the baseline just after its first election, and writes wait for it.
        led_ms = own.time_ms - (own.leader_since_ms or own.time_ms)
        is_overdue = led_ms >= OUTAGE_S * 1000
        if is_overdue and (why := features.why_below_baseline(own.name, own.feature_level)):
            return why
        if seconds := self._write_test.failing_s:
            return (
                f"no write through {state.name} has succeeded for {duration(int(seconds * 1000))}"
            )
        return None


def _leader(reports: dict[str, NodeReport]) -> NodeReport | None:
    """Return the report of the leader with the newest term, if there is one."""
    leaders = [report for report in reports.values() if report.role == Role.LEADER.value]
    return max(leaders, key=lambda report: report.term, default=None)


def _why_no_majority(voters: tuple[str, ...], members: Sequence[MemberStatus]) -> str | None:
    """Return why too few of these voters work, or None."""
    needed = quorum.size(voters)
    responding = [member for member in members if member.name in voters and member.reachable]
    failing = [member for member in responding if member.problem is not None]
    working = len(responding) - len(failing)
    if not voters or working >= needed:
        return None
    if not failing:
        return f"{working} of {len(voters)} voters respond, {needed} are needed"
    causes = [f"{member.name}: {member.problem}" for member in failing]
    silent = set(voters) - {member.name for member in responding}
    if silent:
        causes.append(f"no response from {', '.join(sorted(silent))}")
    return f"{working} of {len(voters)} voters can work, {needed} are needed; {'; '.join(causes)}"
