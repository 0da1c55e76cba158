"""Reports the status of this node (`report`), and polls all members for that of the `cluster`."""

from __future__ import annotations

from functools import partial

import msgspec
import trio

import raftd
from raftd.node.admin import speeds
from raftd.node.admin.poll import poll
from raftd.node.admin.reports import ClusterStatus, MemberStatus, NodeReport, PeerReport
from raftd.node.admin.write_test import OUTAGE_S, WriteTest
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.diagnosis import cluster
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.node.diagnosis.differences import wrong_clocks
from raftd.node.diagnosis.examination import Examination
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.node.requests.leases import Leases
from raftd.node.sessions.voter import Voter
from raftd.quantities import duration
from raftd.raft import quorum
from raftd.raft.configuration import Configuration
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine.state_hash import context_of
from raftd.wire.client_messages import ReportRequest, ReportResponse

_LOST = (
    "it has lost acknowledged entries, for example by running on an old copy of its data directory:"
    " restore the newest copy, or remove the member and add it again"
)


class Status:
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
                self._leader_since_ms = self._now_ms() if leader[0] is not None else None
            await self._core.roles_changed.park()

    def handle_report(self, request: ReportRequest) -> Future[ReportResponse]:
        """Respond to another node's request for this node's status."""
        if request.vitals:
            return self._core.scheduler.in_task(self._answer_with_vitals)
        if request.probe:
            return self._core.scheduler.in_task(self._answer_probe, request.probe)
        report = self.report()
        if report.failures or report.data_lost:  # or an older leader would return leadership
            report = msgspec.structs.replace(report, priority=0)
        return Future.done(ReportResponse(msgspec.msgpack.encode(report)))

    async def _answer_probe(self, names: tuple[str, ...]) -> ReportResponse:
        links_ms = await speeds.probe(self._core, self._peers, names)
        report = msgspec.structs.replace(self.report(), links_ms=links_ms)
        return ReportResponse(msgspec.msgpack.encode(report))

    async def _answer_with_vitals(self) -> ReportResponse:
        began_ms = self._now_ms()
        vitals = await self._examination.vitals()
        middle_ms = (began_ms + self._now_ms()) // 2  # of the round trip, as `poll` assumes
        report = msgspec.structs.replace(self.report(), vitals=vitals, time_ms=middle_ms)
        return ReportResponse(msgspec.msgpack.encode(report))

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
            peers=tuple(
                PeerReport(
                    name,
                    progress.match_index,
                    int((now - progress.last_contact) * 1000),
                    self._peers.refused.get(name) or (_LOST if progress.has_lost else None),
                )
                for name, progress in state.progress.items()
            ),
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
            restore_wait_ms=self._leases.restore_wait_ms(),
            handovers=True,
        )

    def _now_ms(self) -> int:
        return int(self._core.wall_clock() * 1000)

    def _outside(self) -> str | None:
        """Return why this node does not take part in the cluster, or None."""
        state = self._state
        if state.is_removed:
            return "was removed from the cluster: stop it, and delete its data directory"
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
        state = self._state
        asked_ms = self._now_ms()
        deadline = trio.current_time() + timeout
        self._write_test.start()
        examined = self._core.scheduler.in_task(partial(self._examination.vitals, is_local=True))
        reports = await poll(self._peers, state.peers, timeout, vitals=True)
        vitals = await examined
        if self._core.raft.has_quorum() or any(report.has_quorum for report in reports.values()):
            await self._write_test.wait(deadline)
        reports[state.name] = msgspec.structs.replace(
            self.report(), time_ms=asked_ms, vitals=vitals
        )
        status = self._combine(reports)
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
        )
        return msgspec.structs.replace(status, findings=cluster.findings(facts))

    def _combine(self, reports: dict[str, NodeReport]) -> ClusterStatus:
        """Return the status of the cluster, given the reports of the members that responded."""
        state = self._state
        configuration = state.configuration
        own = reports[state.name]
        leader = _leader(reports)
        followers = {peer.name: peer for peer in leader.peers} if leader is not None else {}
        members = tuple(
            self._member(name, reports.get(name), leader, followers.get(name))
            for name in configuration.members
        )
        healthy = {member.name for member in members if member.reachable and member.problem is None}
        reason = self._why_not(leader, own, healthy)
        writable = reason is None
        # A node whose data files were deleted still works, but would not survive a restart.
        lost = {name for name, report in reports.items() if report.data_lost}
        spare = _spare(configuration.voters, healthy - lost)
        if configuration.is_joint:
            spare = min(spare, _spare(configuration.outgoing_voters, healthy - lost))
        needs_every_voter = writable and spare <= 0
        must_not_stop = []
        for member in members:
            is_needed = needs_every_voter and member.voter and member.name in healthy
            if is_needed or member.name in lost:
                must_not_stop.append(member.name)
        return ClusterStatus(
            node=state.name,
            cluster_id=self._core.disk.identity.cluster_id.hex(),
            role=own.role,
            term=own.term,
            leader=leader.name if leader is not None else own.leader,
            leader_since_ms=(leader or own).leader_since_ms,
            writable=writable,
            reason=reason,
            voters=len(configuration.voters),
            quorum=quorum.size(configuration.voters),
            failures_tolerated=max(0, spare) if writable else 0,
            must_not_stop=tuple(must_not_stop),
            members=_with_clocks(members, reports, own.time_ms),
            joint=configuration.is_joint,
            removed=state.is_removed,
            grace_ms=max(report.grace_ms for report in reports.values()),
            restore_wait_ms=leader.restore_wait_ms if leader else 0,
        )

    def _why_not(self, leader: NodeReport | None, own: NodeReport, healthy: set[str]) -> str | None:
        """Return why a write through this node would fail, or None if it would succeed."""
        configuration = self._state.configuration
        if leader is not None and leader.has_quorum:
            return self._why_not_here(leader.name)
        if (outside := self._outside()) is not None:
            return f"{own.name} {outside}"
        voters = len(configuration.voters)
        answering = len(healthy & set(configuration.voters))
        if answering < quorum.size(configuration.voters):
            needed = quorum.size(configuration.voters)
            cause = f"{answering} of {voters} voters respond, {needed} are needed"
            if self._state.is_only_voter and own.problem:
                cause = f"the only voter, {own.name}, has a problem: {own.problem}"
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

    def _why_not_here(self, leader: str) -> str | None:
        """Return why this node cannot write although the leader works, or None."""
        state = self._state
        is_cut_off = state.leader is None and self._outside() is None
        if is_cut_off and trio.current_time() - self._leaderless_since >= OUTAGE_S:
            return f"{state.name} receives no messages from the leader, {leader}"
        if seconds := self._write_test.failing_s:
            return (
                f"no write through {state.name} has succeeded for {duration(int(seconds * 1000))}"
            )
        return None

    def _member(
        self,
        name: str,
        report: NodeReport | None,
        leader: NodeReport | None,
        progress: PeerReport | None,
    ) -> MemberStatus:
        state = self._state
        refused = self._peers.refused.get(name) or (progress.refused if progress else None)
        heard = self._peers.heard.get(name)
        own_contact_ms = None if heard is None else int((trio.current_time() - heard) * 1000)
        member = MemberStatus(
            name,
            state.configuration.addresses.get(name, ""),
            state.configuration.is_voter(name),
            "unknown",
            reachable=report is not None and refused is None,
            membership=_membership(state.configuration, name),
            last_contact_ms=own_contact_ms if progress is None else progress.last_contact_ms,
            match_index=progress.match_index if progress and refused is None else None,
            problem=refused or self._peers.trouble_with(name),
        )
        if report is not None and refused is None:
            member = msgspec.structs.replace(
                member,
                role=report.role,
                match_index=report.last_index if progress is None else progress.match_index,
                term=report.term,
                first_index=report.first_index,
                last_index=report.last_index,
                commit_index=report.commit_index,
                applied_index=report.applied_index,
                snapshot_index=report.snapshot_index,
                disk_used_bytes=report.disk_used_bytes,
                uptime_ms=report.uptime_ms,
                version=report.version,
                problem=report.problem,
                drained=report.drained,
                priority=report.priority,
            )
        if leader is not None and member.match_index is not None:
            behind = leader.missing(member.match_index)
            member = msgspec.structs.replace(member, behind=behind)
        return member


def _leader(reports: dict[str, NodeReport]) -> NodeReport | None:
    """Return the report of the leader with the newest term, if there is one."""
    leaders = [report for report in reports.values() if report.role == Role.LEADER.value]
    return max(leaders, key=lambda report: report.term, default=None)


def _with_clocks(
    members: tuple[MemberStatus, ...], reports: dict[str, NodeReport], own_ms: int
) -> tuple[MemberStatus, ...]:
    """Add how far the clocks are ahead of `own_ms`, the members' own warnings, and one for each
    clock that differs from most others."""
    clocks = wrong_clocks(reports)
    completed = []
    for member in members:
        report = reports.get(member.name)
        if report is None:
            completed.append(member)
            continue
        clock_ms = report.time_ms - own_ms
        warnings = tuple(text for text in (report.warning, clocks.get(member.name)) if text)
        completed.append(msgspec.structs.replace(member, clock_ms=clock_ms, warnings=warnings))
    return tuple(completed)


def _membership(members: Configuration, name: str) -> str:
    if name in members.voters:
        return "voter"
    if name in members.outgoing_voters:
        return "leaving"
    return "joining" if name in members.promotions else "learner"


def _spare(voters: tuple[str, ...], healthy: set[str]) -> int:
    """Return how many healthy voters can fail before there is no majority."""
    return len(healthy & set(voters)) - quorum.size(voters)
