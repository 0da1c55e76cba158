"""Builds the members' entries in the cluster status: `describe` and `with_clocks`."""

from __future__ import annotations

import msgspec
import trio

from raftd.node.admin.reports import NodeReport, PeerReport
from raftd.node.diagnosis.differences import wrong_clocks
from raftd.node.peers.peers import Peers
from raftd.raft.configuration import Configuration
from raftd.reports import MemberStatus


def describe(
    name: str,
    report: NodeReport | None,
    leader: NodeReport | None,
    configuration: Configuration,
    peers: Peers,
) -> MemberStatus:
    """Combine what the member itself, the leader and this node's `peers` know about a member."""
    followers = leader.peers if leader is not None else ()
    progress = next((follower for follower in followers if follower.name == name), None)
    refused = peers.refused.get(name) or (progress.refused if progress else None)
    match_index = _match_index(report, progress) if refused is None else None
    behind = None
    if leader is not None and match_index is not None:
        behind = leader.missing(match_index)
    member = MemberStatus(
        name,
        configuration.addresses.get(name, ""),
        configuration.is_voter(name),
        "unknown",
        reachable=False,
        membership=_membership(configuration, name),
        last_contact_ms=_last_contact_ms(progress, peers.heard.get(name)),
        match_index=match_index,
        behind=behind,
        problem=refused or peers.trouble_with(name),
    )
    if report is None or refused is not None:
        return member
    return msgspec.structs.replace(
        member,
        reachable=True,
        role=report.role,
        term=report.term,
        first_index=report.first_index,
        last_index=report.last_index,
        commit_index=report.commit_index,
        applied_index=report.applied_index,
        snapshot_index=report.snapshot_index,
        disk_used_bytes=report.vitals.data_bytes if report.vitals else None,
        uptime_ms=report.uptime_ms,
        version=report.version,
        problem=report.problem,
        drained=report.drained,
        priority=report.priority,
    )


def _match_index(report: NodeReport | None, progress: PeerReport | None) -> int | None:
    """Return up to which entry the member has saved the log, or None if that is unknown."""
    if progress is not None and progress.match_index:
        return progress.match_index
    if report is None:
        return None
    return report.last_index if progress is None else report.saved_commit_index


def _last_contact_ms(progress: PeerReport | None, heard_at: float | None) -> int | None:
    """Return for how long the leader, or else this node, has not heard from the member."""
    if progress is not None:
        return progress.last_contact_ms
    if heard_at is None:
        return None
    return int((trio.current_time() - heard_at) * 1000)


def with_clocks(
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
