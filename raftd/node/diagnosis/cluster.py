"""`findings` collects the findings about all members, and omits those that others imply."""

from __future__ import annotations

from collections.abc import Collection

from raftd.findings import Finding, ordered
from raftd.node.diagnosis import differences, links, members, other_cluster, quorum, units
from raftd.node.diagnosis.cluster_facts import ClusterFacts

_USABLE_CLOCK_ERROR_MS = 5000
"""With a larger clock offset, the timestamp of an entry cannot be used to determine its age."""
_EXPLAIN_A_PROBLEM = {"state-diverged", "disk-full", "disk-stalled"}
_EXPLAIN_A_SILENCE = {"member-down", "member-refused", "member-not-joined", "link-down"}


def findings(facts: ClusterFacts) -> tuple[Finding, ...]:
    too_large = list(links.too_large(facts.vitals))
    causes = _reported(facts) + too_large
    explained = _subjects(causes, _EXPLAIN_A_PROBLEM)
    explained |= {cause.subject for cause in too_large}
    for member in facts.status.members:
        if member.name not in explained:
            causes += members.findings(facts, member)
    causes = [other_cluster.explain(facts, cause) for cause in causes]
    causes += quorum.findings(facts)
    causes += differences.findings(facts)

    implied = {
        "follower-behind": explained | _subjects(causes, _EXPLAIN_A_SILENCE),
        "disk-low": _subjects(causes, {"disk-full"}),
    }
    causes = [cause for cause in causes if cause.subject not in implied.get(cause.code, ())]
    return ordered(causes, facts.status.node)


def _reported(facts: ClusterFacts) -> list[Finding]:
    """Return the findings that the members have sent, as far as they are valid."""
    causes = []
    for vitals in facts.vitals.values():
        causes += [cause for cause in vitals.findings if not _is_link_to_silent(facts, cause)]
    # The members count the same elections, so their different counts are not distinct causes.
    counts = [cause for cause in causes if cause.code == "elections-frequent"]
    for repeated in counts[1:]:
        causes.remove(repeated)
    if differences.clock_spread_ms(facts.reports) <= _USABLE_CLOCK_ERROR_MS:
        for vitals in facts.vitals.values():
            causes += vitals.by_clock
    return units.merged(causes)


def _is_link_to_silent(facts: ClusterFacts, cause: Finding) -> bool:
    """Return whether a blocked link is no evidence, because its far end does not respond."""
    return cause.code == "link-blocked" and cause.subject not in facts.reports


def _subjects(causes: list[Finding], codes: Collection[str]) -> set[str]:
    return {cause.subject for cause in causes if cause.code in codes}
