"""How a leader changes the members while the cluster works (paper section 6; thesis 4.2).

To change the voters, `begin` appends the joint configuration C_old,new. When that is committed,
`advance_membership_change` appends C_new. All of this is in the log, so a new leader can finish
the change. Other changes take one entry. There is only one change at a time, and none before the
leader has committed an entry of its own term.

If the members have their own keys, a promotion has two more rules: `needs_partner` and `unaware`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce

from raftd.raft import append_entries, changes
from raftd.raft.changes import MembershipChange
from raftd.raft.configuration import Configuration, encode
from raftd.raft.log import EntryType
from raftd.raft.progress import Progress
from raftd.raft.state import State
from raftd.raft.view import View


def why_busy(state: View) -> str | None:
    """Return why the leader cannot start a change now, or None if it can."""
    if state.commit_index < state.term_start_index:
        # Otherwise two leaders could each start a change from a configuration that the other has
        # replaced (raft-dev, July 2015: "bug in single-server membership changes").
        return f"{state.name} has not committed an entry of its own term yet"
    index, members = state.configurations[-1]
    if members.is_joint or index > state.commit_index:
        return f"the membership change in entry {index} is still in progress"
    return None


def begin(state: State, now: float, change: MembershipChange) -> int:
    """Append the first entry of `change` and return its index. Only possible if `why_busy` returns
    None. Raises ChangeRefused."""
    assert why_busy(state) is None
    members = state.configuration
    new = changes.target(members, change, state.log.last_index + 1)
    return _adopt(state, now, changes.first_step(members, new))


def advance_membership_change(state: State, now: float, may_proceed: Callable[[], bool]) -> None:
    """Continue a change: leave the joint configuration, or promote a learner that has caught up.

    `may_proceed` is called only when such a step is due, and can postpone it."""
    index, members = state.configurations[-1]
    if not members.is_joint and not members.promotions:
        return
    if state.transfer is not None or state.commit_index < max(index, state.term_start_index):
        return
    if members.is_joint:
        if may_proceed():
            _adopt(state, now, changes.last_step(members))
        return
    for name in sorted(members.promotions):
        if not _has_caught_up(state, now, state.progress.get(name)):
            continue
        names = _pair(state, name) if needs_partner(members, name) else [name]
        new = reduce(changes.promoted, names, members)
        if names and not unaware(state, new):
            if not may_proceed():
                # An empty round: the learner does not have to catch up again for the next call.
                state.progress[name].round_end = state.progress[name].match_index
                return
            for each in names:
                state.note(f"is promoting {each}, which has caught up", "info")
            _adopt(state, now, changes.first_step(members, new))
            return


def needs_partner(members: Configuration, name: str) -> bool:
    """Return whether `name` must be promoted together with another learner.

    A single voter that expects several others promotes two in one step. Two voters lose quorum if
    either fails, and then the third could not join."""
    return (
        name in members.keys
        and not members.keys[name].promote_alone
        and len(members.voters) == 1
        and not members.promotions[name]
        and sum(not replaced for replaced in members.promotions.values()) > 1
    )


def _pair(state: State, name: str) -> list[str]:
    """Return `name` and another learner that can be promoted with it, or an empty list. The other
    may lag a little, because the leader and `name` are a majority."""
    index, members = state.configurations[-1]
    for other, replaced in sorted(members.promotions.items()):
        progress = state.progress[other]
        if other != name and not replaced and progress.answers and progress.match_index >= index:
            return [name, other]
    return []


def unaware(state: View, new: Configuration) -> list[str]:
    """Return the voters of `new` that may not have saved all certificates. A promotion waits for
    them, because otherwise a running majority could refuse each other's connections."""
    index, members = state.configurations[-1]
    if not members.keys:
        return []
    saved = {name: progress.match_index for name, progress in state.progress.items()}
    saved[state.name] = state.persisted_index
    return [name for name in new.voters if saved[name] < index]


def must_step_down(state: State) -> bool:
    """Section 6: "the leader steps down (returns to follower state) once it has committed the C_new
    log entry". Until then it manages a cluster without counting itself."""
    index, members = state.configurations[-1]
    return not members.is_voter(state.name) and state.commit_index >= max(
        index, state.term_start_index
    )


def _adopt(state: State, now: float, members: Configuration) -> int:
    """Append a configuration, which takes effect immediately: "once a given server adds the new
    configuration entry to its log, it uses that configuration for all future decisions"."""
    index = append_entries.append(state, EntryType.CONFIGURATION, (encode(members),), members)
    text = f"appended membership entry {index}: {describe(members)}"
    state.note(text, "info", event="member-changed")
    for name in state.peers:
        if name not in state.progress:
            state.progress[name] = Progress(index, now)
    for name in set(state.progress) - set(state.peers):
        del state.progress[name]
    return index


def _has_caught_up(state: State, now: float, progress: Progress | None) -> bool:
    """Thesis 4.2.1: replication "is split into rounds; each round replicates all the log entries
    present in the leader's log at the start of the round"; a new server has caught up when a round
    lasted "less than an election timeout"."""
    timeout = state.settings.election_timeout[0]
    if progress is None or not progress.answers or now - progress.last_contact >= timeout:
        return False
    if progress.round_end == 0:
        progress.round_end, progress.round_started = state.log.last_index, now
    if progress.match_index < progress.round_end:
        return False
    was_quick = now - progress.round_started < timeout
    progress.round_end, progress.round_started = state.log.last_index, now
    return was_quick


def describe(members: Configuration) -> str:
    """Describe the members in one line: both halves, learners, and planned promotions."""
    text = ", ".join(members.voters) or "nobody"
    if members.is_joint:
        text = f"{', '.join(members.outgoing_voters)} -> {text}"
    if members.learners:
        text += f"; learners {', '.join(_learner(members, name) for name in members.learners)}"
    return text


def _learner(members: Configuration, name: str) -> str:
    if name not in members.promotions:
        return name
    old = members.promotions[name]
    return f"{name} (to replace {old})" if old else f"{name} (to be a voter)"
