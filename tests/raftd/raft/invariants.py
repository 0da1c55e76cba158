"""The properties of the paper's Figure 3, which must always hold for all servers of a cluster.

`Invariants.after_step` compares what has changed since its last call with everything that was seen
before (`History`). So the properties hold over time, and also when servers restart:

    election safety        at most one leader can be elected in a given term
    leader append-only     a leader never overwrites or deletes entries in its log
    log matching           two logs with an entry of the same index and term are identical up to it
    leader completeness    what is committed in a term is in the logs of all leaders of higher terms
    state machine safety   no two servers apply different entries at one index

These rest on further properties: a server has one vote in each term; terms, votes and entries that
were saved are still there after a restart; the commit index never decreases; a leader counts and
commits only what is saved; and the members change as tests.raftd.raft.invariants_membership says.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice, pairwise

from raftd.raft.configuration import Configuration
from raftd.raft.state import Role, State
from tests.raftd.raft import invariants_membership
from tests.raftd.raft.history import History, InvariantViolated, Seen, who


class Invariants:
    """Checks all properties after each step. Servers that are down may be left out."""

    def __init__(self) -> None:
        self.history = History()
        self.checks_changes = True
        """False if a test changes votes or configurations from outside."""

    def after_step(self, servers: Iterable[State]) -> None:
        """Raises InvariantViolated."""
        history = self.history
        leaders: list[State] = []
        changed: list[tuple[State, Seen | None]] = []
        for state in servers:
            if state.role is Role.LEADER:
                leaders.append(state)
            before = history.seen.get(who(state))
            if before is not None and before.state is not state:
                durable_state_survives(state, before)
                before = None
            if before is None or before.differs(state):
                changed.append((state, before))
        old_leaders, old_commits = len(history.leaders), len(history.commits)
        for state, before in changed:
            check_server(state, before, history, changes=self.checks_changes)
        for state, _ in changed:
            history.seen[who(state)] = Seen(state)
        if len(history.leaders) > old_leaders or len(history.commits) > old_commits:
            leader_completeness(history, old_leaders, old_commits)
        for state in leaders:
            acknowledged_means_durable(state, history)
        for state, before in changed:
            committed_means_on_disks(state, before, history)


def check_server(
    state: State, before: Seen | None, history: History, *, changes: bool = True
) -> None:
    """Check a server that has changed against `before`, its last step since it started, and against
    everything that was seen."""
    sound(state)
    terms_and_votes(state, before, history)
    first_change = before.first_change(state) if before is not None else state.log.first_index
    if before is not None:
        leader_append_only(state, before, first_change)
    log_matching(state, first_change, history)
    election_safety(state, history)
    state_machine_safety(state, before, first_change, history)
    invariants_membership.configuration_in_force(state, history)
    if changes:
        invariants_membership.check_changes(state, before, history)


def sound(state: State) -> None:
    """Check one server by itself."""
    name, log, snapshot = state.name, state.log, state.snapshot.last_included_index
    if state.persisted_index > log.last_index:
        raise InvariantViolated(
            "persisted index",
            f"{name} has saved up to {state.persisted_index}, its log ends at {log.last_index}",
        )
    if not log.base_index <= snapshot <= state.commit_index <= log.last_index:
        raise InvariantViolated(
            "order of indexes",
            f"{name} has a log from {log.first_index} to {log.last_index}, a snapshot up to"
            f" {snapshot}, and commit index {state.commit_index}",
        )
    runs = log.term_runs
    rising = all(one[0] < two[0] and one[1] < two[1] for one, two in pairwise(runs))
    if not rising or (runs and runs[0][0] != log.first_index):
        raise InvariantViolated(
            "terms rise along a log", f"{name} has runs {runs} from {log.first_index} on"
        )
    if log.last_term > state.current_term:
        raise InvariantViolated(
            "terms of entries",
            f"{name} in term {state.current_term} has an entry of term {log.last_term}",
        )


def terms_and_votes(state: State, before: Seen | None, history: History) -> None:
    """Figure 2: current_term "increases monotonically"; 5.2: "each server will vote for at most
    one candidate in a given term"."""
    name, now, durable = state.name, state.hard_state, state.persisted_hard_state
    if before is not None:
        then, then_durable = before.hard_state, before.persisted_hard_state
        if now.current_term < then.current_term or (
            durable.current_term < then_durable.current_term
        ):
            raise InvariantViolated(
                "terms never go back",
                f"{name} went from {then}, durably {then_durable}, to {now}, durably {durable}",
            )
        if now.current_term == then.current_term and then.voted_for not in {None, now.voted_for}:
            raise InvariantViolated("one vote a term", f"{name} went from {then} to {now}")
    if durable.voted_for is not None:
        vote = history.votes.setdefault((who(state), durable.current_term), durable.voted_for)
        if vote != durable.voted_for:
            raise InvariantViolated(
                "one vote a term",
                f"{name} voted for {vote} and {durable.voted_for} in term {durable.current_term}",
            )


def durable_state_survives(state: State, before: Seen) -> None:
    """After a restart, a server has everything that it knew to be saved."""
    old, new, log = before.persisted_hard_state, state.hard_state, state.log
    if new.current_term < old.current_term or (
        new.current_term == old.current_term and old.voted_for not in {None, new.voted_for}
    ):
        raise InvariantViolated(
            "durable state survives", f"{state.name} had {old} on its disk, and starts with {new}"
        )
    index, term = before.persisted_index, before.term(before.persisted_index)
    if index > log.last_index or (index > log.base_index and term not in {None, log.term(index)}):
        raise InvariantViolated(
            "durable state survives",
            f"{state.name} had entry {index} of term {term} on its disk, and starts with a log"
            f" up to {log.last_index} that has term {log.term(index)} there",
        )


def election_safety(state: State, history: History) -> None:
    """Figure 3: "at most one leader can be elected in a given term" (5.2)."""
    if state.role is not Role.LEADER:
        return
    term = state.current_term
    if term not in history.leaders:
        history.leaders[term] = Seen(state)
    known = history.leaders[term].state
    if known is not state:
        who = known.name if known.name != state.name else f"an earlier life of {known.name}"
        raise InvariantViolated(
            "election safety", f"{who} and {state.name} were both elected in term {term}"
        )


def leader_append_only(state: State, before: Seen, first_change: int) -> None:
    """Figure 3: "a leader never overwrites or deletes entries in its log; it only appends new
    entries" (5.3)."""
    if (
        before.role is state.role is Role.LEADER
        and before.hard_state.current_term == state.current_term
        and first_change <= before.last_index
    ):
        raise InvariantViolated(
            "leader append-only",
            f"{state.name} changed its log at {first_change} while it led {state.current_term}",
        )


def log_matching(state: State, first_change: int, history: History) -> None:
    """Figure 3: "if two logs contain an entry with the same index and term, then the logs are
    identical in all entries up through the given index" (5.3): by induction, entry for entry."""
    log = state.log
    for index in range(max(min(first_change, log.last_index), log.first_index), log.last_index + 1):
        term, before, entry = log.term(index), log.term(index - 1), log.entry(index)
        assert term is not None
        record = entry.record if entry is not None else None
        known_before, known_record = history.entries.get((index, term), (None, None))
        if (None not in {before, known_before} and before != known_before) or (
            None not in {record, known_record} and record != known_record
        ):
            raise InvariantViolated(
                "log matching",
                f"{state.name} has an entry {index} of term {term}, behind one of term {before},"
                f" that differs from the one known, which is behind one of term {known_before}",
            )
        history.entries[index, term] = (
            known_before if before is None else before,
            known_record if record is None else record,
        )
        if entry is not None and entry.configuration is not None:
            history.configurations[index, term] = entry.configuration


def state_machine_safety(
    state: State, before: Seen | None, first_change: int, history: History
) -> None:
    """Figure 3: "if a server has applied a log entry at a given index to its state machine, no
    other server will ever apply a different log entry for the same index" (5.4.3)."""
    name, log, snapshot = state.name, state.log, state.snapshot
    old = before.commit_index if before is not None else 0
    if state.commit_index < old:
        raise InvariantViolated(
            "commit index never goes back", f"{name} went from {old} to {state.commit_index}"
        )
    if before is not None and first_change <= old:
        raise InvariantViolated(
            "state machine safety",
            f"{name} changed its log at {first_change}, and had committed up to {old}",
        )
    new = range(max(old, log.base_index) + 1, state.commit_index + 1)
    committed = [(index, log.term(index) or 0) for index in new]
    for index, term in (
        (snapshot.last_included_index, snapshot.last_included_term),
        *committed,
    ):
        known = history.committed.setdefault(index, term)
        if known != term:
            raise InvariantViolated(
                "state machine safety",
                f"{name} committed an entry {index} of term {term}; one of term {known} was"
                " committed before",
            )
    if not history.commits or state.commit_index > history.commits[-1][0]:
        history.commits.append((state.commit_index, state.current_term))


def leader_completeness(history: History, old_leaders: int, old_commits: int) -> None:
    """Figure 3: "if a log entry is committed in a given term, then that entry will be present in
    the logs of the leaders for all higher-numbered terms" (5.4). Everything after the first
    `old_leaders` and `old_commits` is new, and is compared with all the rest."""
    pairs: list[tuple[int, tuple[int, int]]] = []
    for term in islice(history.leaders, old_leaders, None):
        earlier = (commit for commit in reversed(history.commits) if commit[1] < term)
        pairs += [(term, commit) for commit in islice(earlier, 1)]
    for commit in history.commits[old_commits:]:
        pairs += [(term, commit) for term in history.leaders if term > commit[1]]
    for term, (index, commit_term) in pairs:
        leader, entry_term = history.leaders[term], history.committed[index]
        if index > leader.base_index and leader.term(index) != entry_term:
            raise InvariantViolated(
                "leader completeness",
                f"entry {index} of term {entry_term} was committed in term {commit_term}, but"
                f" {leader.state.name} was elected in term {term} with a log up to"
                f" {leader.last_index} that has term {leader.term(index)} there",
            )


def acknowledged_means_durable(leader: State, history: History) -> None:
    """A leader's match_index never exceeds what its follower has on disk (thesis 10.2.1)."""
    for peer, progress in leader.progress.items():
        seen = history.member(leader.configuration, peer)
        if seen is None or seen.hard_state.current_term != leader.current_term:
            continue
        if progress.match_index > max(seen.persisted_index, seen.snapshot.last_included_index):
            raise InvariantViolated(
                "acknowledged means durable",
                f"{leader.name} counts {peer} for {progress.match_index} in term"
                f" {leader.current_term}; on its disk are {seen.persisted_index}",
            )


def committed_means_on_disks(leader: State, before: Seen | None, history: History) -> None:
    """What a leader commits is on the disks of a majority, of each half of a joint configuration
    (5.3, 6), by one of the configurations that were in force during the step."""
    index, term = leader.commit_index, leader.log.term(leader.commit_index)
    if leader.role is not Role.LEADER or term != leader.current_term:
        return
    if before is not None and before.commit_index >= index:
        return
    in_force = [leader.configuration] + ([before.configuration] if before is not None else [])

    def holds(configuration: Configuration, name: str) -> bool:
        seen = history.member(configuration, name)
        return seen is None or seen.has_durably(index, term)

    for each in in_force:
        halves = [half for half in (each.voters, each.outgoing_voters) if half]
        if all(2 * sum(holds(each, name) for name in half) > len(half) for half in halves):
            return
    latest = in_force[0]
    holders = [name for name in latest.members if holds(latest, name)]
    raise InvariantViolated(
        "committed means on a majority's disks",
        f"{leader.name} commits {index} in term {term}; of {latest} it is on the disks of"
        f" {', '.join(holders) or 'none'}",
    )
