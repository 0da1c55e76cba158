"""Converts between an agent's facts and the warnings without codes that raftd 0.7 uses.

A node of 0.7 reads only `PlainWarnings`. It refuses to mute a warning that has one of the following
phrases, so the text of each of these codes must keep its phrase:

    SHARED_HELPER       can run without the lock
    SET_REFUSED         the agent's next start will be refused
    SET_INCOMPLETE      its set has grown
    UNIT_FILE_DELETED   changes the set at the next boot
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftd.workloads.fact_codes import AgentFact, Code

_IN_SETTINGS = {
    Code.FILE_SYSTEM_HANGS,
    Code.SETTINGS_NOT_IN_USE,
    Code.SET_REFUSED,
    Code.UNIT_ENABLED,
    Code.SET_INCOMPLETE,
    Code.SHORT_TTL,
}


class PlainWarnings(NamedTuple):
    """These fields are part of the JSON object of a report."""

    settings: str = ""
    """One warning about the set or its settings file, preferably one that cannot be muted."""
    warnings: tuple[str, ...] = ()
    """All other warnings of the finding `service-setup`."""
    unprotected: tuple[str, ...] = ()
    notify_failure: str = ""


def from_facts(facts: Iterable[AgentFact]) -> PlainWarnings:
    """Return the fields that show the text of each fact to a node of 0.7."""
    settings = ""
    warnings = []
    unprotected = []
    notify_failure = ""
    for fact in sorted(facts, key=lambda fact: fact.kind.can_be_muted):
        if fact.code == Code.UNPROTECTED:
            unprotected.append(fact.text)
        elif fact.code == Code.NOTIFY_FAILED:
            notify_failure = fact.text
        elif fact.code in _IN_SETTINGS and not settings:
            settings = fact.text
        else:
            warnings.append(fact.text)
    return PlainWarnings(settings, tuple(warnings), tuple(unprotected), notify_failure)


def to_facts(plain: PlainWarnings) -> tuple[AgentFact, ...]:
    """Return the facts of a report that has no codes."""
    facts = [AgentFact(Code.UNCODED, text) for text in (plain.settings, *plain.warnings)]
    facts += [AgentFact(Code.UNPROTECTED, text) for text in plain.unprotected]
    facts.append(AgentFact(Code.NOTIFY_FAILED, plain.notify_failure))
    return tuple(fact for fact in facts if fact.text)
