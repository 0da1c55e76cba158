"""What must always hold for the members (paper section 6; thesis 4.2).

configuration in force   the last one in the log, or else the snapshot's
one change at a time     a change begins only when the previous change, and an entry of the leader's
                         own term, are committed
orderly changes          voters change through a joint configuration with the old voters
majorities of both       a new leader has the votes of a majority of each half
voters only campaign     learners do not, nor servers whose removal is committed
a leader that must go    hands over as soon as the configuration without it is committed
"""

from __future__ import annotations

from itertools import pairwise

from raftd.raft.configuration import Configuration
from raftd.raft.state import Role, State
from tests.raftd.raft.history import History, InvariantViolated, Seen


def check_changes(state: State, before: Seen | None, history: History) -> None:
    """Check the changes of one server's members. `before` is its last step since it started."""
    if before is not None and before.configuration is not state.configuration:
        for (_, old), (index, new) in pairwise(state.configurations):
            if index > before.last_index or before.term(index) != state.log.term(index):
                orderly_change(state, old, index, new)
        one_change_at_a_time(state, history)
    if before is not None and before.role is not Role.LEADER:
        majorities_of_both(state, history)
    voters_only_campaign(state)
    a_leader_that_must_go(state)


def orderly_change(state: State, old: Configuration, index: int, new: Configuration) -> None:
    """Section 6: from C_old over C_old,new to C_new. This entry has admitted all new members."""
    if not old.voters:
        return  # a new member that did not know its cluster yet
    same = (old.voters, old.outgoing_voters) == (new.voters, new.outgoing_voters)
    enters = not old.is_joint and new.outgoing_voters == old.voters
    leaves = old.is_joint and not new.is_joint and new.voters == old.voters
    sound = (
        bool(new.voters)
        and not set(new.voters) & set(new.learners)
        and set(new.promotions) <= set(new.learners)
    )
    admitted = set(new.members) - set(old.members)
    if not ((same or enters or leaves) and sound) or any(
        new.since.get(name, 0) != index for name in admitted
    ):
        raise InvariantViolated(
            "orderly changes", f"{state.name}: entry {index} makes {new} of {old}"
        )


def one_change_at_a_time(state: State, history: History) -> None:
    """Only the newest configuration of a log may be uncommitted. The leader that made it had
    already committed an entry of its own term."""
    index = state.configurations[-1][0]
    if index <= state.snapshot.last_included_index:
        return
    term = state.log.term(index)
    base = state.log.first_index, state.log.base_term
    needed = [each for each, _ in state.configurations[:-1]]
    needed += [
        first
        for first, run_term in state.log.term_runs
        if run_term == term and (first, run_term) != base
    ]
    for each in needed:
        if each > history.commit_index or each == index:
            raise InvariantViolated(
                "one change at a time",
                f"{state.name} has a change of members in entry {index} of term {term}, but entry"
                f" {each} was not committed; {history.commit_index} is",
            )


def majorities_of_both(state: State, history: History) -> None:
    """Section 6: "agreement (for elections and entry commitment) requires separate majorities from
    both the old and new configurations", by votes that are on disk."""
    if state.role is not Role.LEADER:
        return
    members, term = state.configuration, state.current_term
    for half in (members.voters, members.outgoing_voters):
        voted = [
            name
            for name in half
            if history.member(members, name) is None
            or history.votes.get(((name, members.since.get(name, 0)), term)) == state.name
        ]
        if half and 2 * len(voted) <= len(half):
            raise InvariantViolated(
                "majorities of both",
                f"{state.name} leads term {term} of {members}, with the votes of"
                f" {', '.join(voted) or 'nobody'}",
            )


def voters_only_campaign(state: State) -> None:
    """Section 6, third issue: removed servers must not disturb. Learners are no candidates."""
    if state.role not in {Role.PRE_CANDIDATE, Role.CANDIDATE}:
        return
    since = state.membership_index
    open_ones = [state.committed_configuration] + [
        members for index, members in state.configurations if index > state.commit_index
    ]
    mine = [each for each in open_ones if each.is_voter(state.name)]
    if not any(each.since.get(state.name, 0) == since for each in mine):
        raise InvariantViolated(
            "voters only campaign",
            f"{state.name}, admitted at {since}, is {state.role.value} of {open_ones}",
        )


def a_leader_that_must_go(state: State) -> None:
    """Section 6: "the leader steps down (returns to follower state) once it has committed the C_new
    log entry". It hands over, and steps down after that in any case."""
    index, members = state.configurations[-1]
    if (
        state.role is Role.LEADER
        and index <= state.commit_index
        and state.commit_index >= state.term_start_index
        and not members.is_voter(state.name)
        and (state.transfer is None or not state.transfer.resign)
    ):
        raise InvariantViolated(
            "a leader that must go",
            f"{state.name} leads on, but is no voter of {members}, which is committed",
        )


def configuration_in_force(state: State, history: History) -> None:
    """Section 6: "a server always uses the latest configuration in its log, regardless of whether
    the entry is committed"; a snapshot has that of its last included index (section 7)."""
    log, snapshot = state.log, state.snapshot
    for index, configuration in state.configurations[1:]:
        term = log.term(index)
        if term is not None and log.entry(index) is None:
            history.configurations.setdefault((index, term), configuration)
    latest, expected = snapshot.last_included_index, snapshot.configuration
    included, in_snapshot = 0, snapshot.configuration
    for (index, term), configuration in history.configurations.items():
        if index > latest and log.term(index) == term:
            latest, expected = index, configuration
        elif included < index <= snapshot.last_included_index and (
            history.committed.get(index) == term
        ):
            included, in_snapshot = index, configuration
    if state.configuration != expected:
        raise InvariantViolated(
            "configuration in force",
            f"{state.name} uses {state.configuration}; entry {latest} says {expected}",
        )
    if snapshot.configuration != in_snapshot:
        raise InvariantViolated(
            "configuration of a snapshot",
            f"{state.name}: the snapshot up to {snapshot.last_included_index} says"
            f" {snapshot.configuration}; committed entry {included} says {in_snapshot}",
        )
