"""Assesses a membership change: the quorums before and after it, and any reason to refuse it.

The leader decides this from the responses that it has received recently (`assess`). `with_spares`
then discounts the voters that respond but cannot be relied on. If the change is `refused` but also
`forcible`, an administrator may know better, for example that a host will be back soon.
Safety does not depend on this: a change that cannot be committed only stops the cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from raftd.node.admin.spares import SILENT
from raftd.raft import changes, membership, quorum
from raftd.raft.changes import (
    AddMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    SetAddress,
)
from raftd.raft.configuration import Configuration
from raftd.raft.refusals import ChangeRefused, NothingToDo
from raftd.raft.view import View
from raftd.reports import ChangeReport, QuorumReport
from raftd.wire import address


def assess(
    state: View, now: float, change: MembershipChange, *, has_moved: bool = False
) -> ChangeReport:
    """Return the effect of the change once new members have caught up. `state` must be the
    leader's. `has_moved` says that a member already responds at the address that it is to get."""
    members = state.configuration
    answers = _answers(state, now)
    before = _quorum(members, answers)
    report = ChangeReport(before, before)
    refused = membership.why_busy(state)
    if refused is not None:
        return msgspec.structs.replace(report, refused=f"{refused}: one change at a time")
    try:
        new = changes.target(members, change, state.log.last_index + 1)
    except NothingToDo as refusal:
        return msgspec.structs.replace(report, refused=str(refusal), already=True)
    except ChangeRefused as refusal:
        return msgspec.structs.replace(report, refused=str(refusal))
    if address.are_mixed(new.addresses.values()):
        reason = "ipc:// addresses work only within one host: use them for all members or for none"
        return msgspec.structs.replace(report, refused=reason)
    new_voter = _new_voter(change)
    if new_voter is not None and new_voter in new.promotions:
        new = changes.promoted(new, new_voter)

    # A member that moves cannot be reached for a while, which matters only if it has others.
    will_move = change.name if isinstance(change, SetAddress) and not has_moved else None
    moving = will_move if len(new.members) > 1 else None

    def will_answer(name: str) -> bool:
        if name == new_voter:
            return True  # otherwise it is never promoted
        return answers(name) and name != moving

    after = _quorum(new, will_answer)
    warnings = _warnings(change, before, after) + _about_keys(change, new, will_answer)
    if will_move is not None:
        warnings += (_must_listen(will_move),)
    report = msgspec.structs.replace(report, after=after, warnings=warnings)
    if len(after.answering) < after.quorum:
        reason = _no_quorum_left(change, after)
        return msgspec.structs.replace(report, refused=reason, forcible=True)
    return report


def with_spares(
    report: ChangeReport, change: MembershipChange, excluded: Mapping[str, str]
) -> ChangeReport:
    """Correct a report of `assess` for the voters that are not spares (`SpareVoters.excluded`).

    Lag prevents only a change that takes away a voter that counts, so a lagging voter can itself
    be removed or replaced."""
    before = _without(report.before, excluded)
    after = _without(report.after, excluded)
    corrected = msgspec.structs.replace(report, before=before, after=after)
    if report.refused is not None and not report.forcible:
        return corrected
    reasons = [f"{name} {excluded[name]}" for name in after.answering if name in excluded]
    outdated = _warnings(change, report.before, report.after)
    others = [warning for warning in report.warnings if warning not in outdated]
    warnings = (*_warnings(change, before, after), *reasons, *others)
    corrected = msgspec.structs.replace(corrected, warnings=warnings)
    remaining = len(after.caught_up or ())
    loses_a_voter = remaining < len(before.caught_up or ())
    if len(after.answering) < after.quorum:
        refused = _no_quorum_left(change, after)
    elif loses_a_voter and remaining < after.quorum:
        refused = (
            f"the cluster would lose its quorum: {after.quorum} of {len(after.voters)} voters are"
            f" needed, but {' and '.join(reasons)}"
        )
    else:
        return corrected
    return msgspec.structs.replace(corrected, refused=refused, forcible=True)


def _without(side: QuorumReport, excluded: Mapping[str, str]) -> QuorumReport:
    answering = tuple(name for name in side.answering if excluded.get(name) != SILENT)
    caught_up = tuple(name for name in answering if name not in excluded)
    may_fail = max(0, len(caught_up) - side.quorum)
    return msgspec.structs.replace(
        side, answering=answering, caught_up=caught_up, may_fail=may_fail
    )


def responding(state: View, now: float) -> list[str]:
    """Return the voters that have recently responded to the leader, whose `state` this is."""
    answers = _answers(state, now)
    return [name for name in state.configuration.voters if answers(name)]


def _answers(state: View, now: float) -> Callable[[str], bool]:
    oldest = now - state.settings.election_timeout[0]

    def answers(name: str) -> bool:
        progress = state.progress.get(name)
        return name == state.name or (
            progress is not None and progress.answers and progress.last_contact >= oldest
        )

    return answers


def _quorum(members: Configuration, answers: Callable[[str], bool]) -> QuorumReport:
    needed = quorum.size(members.voters)
    answering = tuple(name for name in members.voters if answers(name))
    return QuorumReport(
        members.voters,
        members.learners,
        needed,
        len(members.voters) - needed,
        answering,
        max(0, len(answering) - needed),
    )


def _new_voter(change: MembershipChange) -> str | None:
    """Return the member that the change makes a voter, if any."""
    match change:
        case AddMember() | PromoteMember():
            return change.name
        case ReplaceMember():
            return change.by
    return None


def _no_quorum_left(change: MembershipChange, after: QuorumReport) -> str:
    who = ", ".join(after.answering) or "none"
    verb = "respond" if len(after.answering) > 1 else "responds"
    text = (
        f"the cluster would lose its quorum: of {len(after.voters)} voters, only {who} {verb}, and"
        f" {after.quorum} are needed"
    )
    if isinstance(change, SetAddress):
        text += f", if {change.name} cannot be reached at {change.address}"
    return text


def _must_listen(name: str) -> str:
    return (
        f"{name} must also listen on the new address: set it in the node's configuration"
        f" file, and run `systemctl restart raftd@{name}` on its host. Skip this if the address"
        " is only a temporary one for swapping two members' addresses"
    )


def _about_keys(
    change: MembershipChange, new: Configuration, answers: Callable[[str], bool]
) -> tuple[str, ...]:
    """Return warnings about unresponsive members, in a cluster whose members have own keys."""
    silent = [name for name in new.joined if name in new.keys and not answers(name)]
    if isinstance(change, RemoveMember):
        return tuple(
            f"{name} continues to trust {change.name} until it has caught up" for name in silent
        )
    voters = [name for name in silent if name in new.voters]
    if voters and _new_voter(change) in new.voters:
        return (
            f"the promotion is waiting for {', '.join(voters)}, which must be started or removed",
        )
    return ()


def _warnings(
    change: MembershipChange, before: QuorumReport, after: QuorumReport
) -> tuple[str, ...]:
    found: list[str] = []
    if after.voters != before.voters and len(after.voters) % 2 == 0:
        count = len(after.voters)
        found.append(
            f"{count} voters tolerate no more failures than {count - 1};"
            f" use {count - 1} or {count + 1} voters"
        )
    if after.may_fail < before.may_fail:
        nodes = "nodes" if after.may_fail > 1 else "node"
        found.append(
            f"{after.may_fail or 'no'} further {nodes} may fail after this change"
            f" (currently {before.may_fail})"
        )
    silent = [name for name in after.voters if name not in after.answering]
    if silent and not isinstance(change, SetAddress):
        found.append(f"currently no response from {', '.join(silent)}")
    return tuple(found)
