"""Findings about one member that is refused, has a problem or cannot be reached."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.findings import Finding, finding
from raftd.node.diagnosis import links
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.node.diagnosis.host import show_journal
from raftd.quantities import duration
from raftd.reports import MemberStatus
from raftd.transport.troubles import is_unresolved, loses_large, origin_in

_RECENT_MS = 60_000
"""A lost large message blocks its connection, so its recipient can be silent for this long."""


def findings(facts: ClusterFacts, member: MemberStatus) -> Iterator[Finding]:
    name = member.name
    problem = member.problem or ""
    if not facts.configuration.has_joined(name):
        yield finding("member-not-joined", name, problem, f"raftctl members token {name}")
    elif name in facts.refused or (name == facts.status.node and facts.refusing):
        yield finding("member-refused", name, problem, show_journal(name), name)
    elif not member.reachable:
        if name not in facts.refusing:
            yield _partitioned(facts, member) or _down(facts, member)
    elif problem:
        yield finding("member-problem", name, problem, show_journal(name), name)
    else:
        yield from _failing_links(facts, member)


def _partitioned(facts: ClusterFacts, member: MemberStatus) -> Finding | None:
    """Return the finding for a silent member whose messages still reach some node, or None."""
    name = member.name
    asked = facts.status.node
    leader = facts.status.leader or ""
    heard_ms = facts.heard_ms(name)
    # The member has sent the leader something since it last responded to the leader.
    unanswered_ms = facts.unanswered_ms(name) - facts.moment_ms
    if leader in heard_ms and heard_ms[leader] < min(unanswered_ms, facts.silence_ms):
        return _link_down(facts, leader, member, _reaches(name, leader, "one-way"))
    witnesses = [witness for witness, age_ms in heard_ms.items() if age_ms < facts.moment_ms]
    if asked in witnesses:
        return _link_down(facts, asked, member, _reaches(name, asked, "one-way"))
    if witnesses:
        return _link_down(facts, asked, member, _reaches(name, witnesses[0], "partial"))
    if loses_large(facts.trouble(leader, name)) and heard_ms.get(leader, 0) < _RECENT_MS:
        return _link_down(facts, leader, member, f"{name} is running")
    is_calling = any(age_ms < facts.silence_ms for age_ms in heard_ms.values())
    if is_calling and origin_in(facts.trouble(asked, name)):
        return _link_down(facts, asked, member, f"{name} is running")
    return None


def _down(facts: ClusterFacts, member: MemberStatus) -> Finding:
    name = member.name
    cause = "the node does not respond"
    if heard_ms := facts.heard_ms(name):
        cause += f" (last contact {duration(min(heard_ms.values()))} ago)"
    why = member.problem or "cause unknown; its host may be off, frozen or partitioned"
    leader = facts.status.leader
    if is_unresolved(why) and (remedy := links.remedy(facts.status.node, member, why, leader)):
        cause += f": {why}; {remedy.advice}"
        return finding("member-down", name, cause, remedy.command, remedy.on)
    return finding("member-down", name, f"{cause}: {why}", "raftctl doctor", name)


def _failing_links(facts: ClusterFacts, member: MemberStatus) -> Iterator[Finding]:
    """Report the nodes that cannot reach a member although it responds to this node."""
    name = member.name
    asked = facts.status.node
    sources = [source for source, vitals in facts.vitals.items() if name in vitals.troubles]
    leader = facts.leader
    is_unanswered = facts.unanswered_ms(name) > facts.silence_ms
    if leader and is_unanswered and not facts.may_ignore_members(leader.name):
        sources.insert(0, leader.name)
    for source in sources:
        if name == asked:
            yield _link_down(facts, source, member, _reaches(name, source, "one-way"))
        elif source != asked or loses_large(facts.trouble(source, name)):
            yield _link_down(facts, source, member, f"{asked} can (a partial partition)")


def _reaches(sender: str, witness: str, partition: str) -> str:
    return f"messages from {sender} reach {witness} (a {partition} partition)"


def _link_down(facts: ClusterFacts, source: str, member: MemberStatus, although: str) -> Finding:
    trouble = facts.trouble(source, member.name)
    return links.link_down(source, member, trouble, although, facts.status.leader)
