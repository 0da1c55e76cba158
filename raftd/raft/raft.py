"""`Raft`: the interface of the algorithm.

Each method takes the time as `now`, in monotonic seconds, and never blocks. `take_update()`
returns the work that follows from all calls since the last update. This allows many writes to share
one save and one AppendEntries for each follower (group commit).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeVar, assert_never

from raftd.raft import (
    append_entries,
    commit_notice,
    install_snapshot,
    membership,
    pacing,
    promises,
    read_index,
    request_vote,
    timeout_now,
    timeouts,
)
from raftd.raft.changes import MembershipChange
from raftd.raft.log import Entry, EntryType
from raftd.raft.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    Message,
    RequestVoteRequest,
    RequestVoteResponse,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raftd.raft.persistent import Recovered, SnapshotMetadata
from raftd.raft.progress import SNAPSHOT
from raftd.raft.read_index import Witness
from raftd.raft.roles import become_follower
from raftd.raft.state import LEADER, Encode, Role, Settings, State, Transfer
from raftd.raft.update import Update

if TYPE_CHECKING:
    from random import Random

T = TypeVar("T")


class NotLeader(Exception):
    """Only a leader can do this. `leader` is the leader that this server knows of, or None."""

    def __init__(self, leader: str | None) -> None:
        super().__init__(f"not the leader; the leader is {leader or 'unknown'}")
        self.leader = leader


class Busy(Exception):
    """Nothing was done, because too much is in progress. The caller may try again later."""


class TransferRefused(Exception):
    """Leadership cannot be transferred; the message says why."""


class Raft:
    """One server of the cluster. Callers may read `state` but must not change it."""

    def __init__(
        self,
        name: str,
        recovered: Recovered,
        settings: Settings,
        random: Random,
        encode: Encode,
        *,
        now: float,
        commit_index: int = 0,
        membership_index: int = 0,
        told_removed: bool = False,
    ) -> None:
        """`commit_index`: an index that the state machine has applied, so it is committed.
        `membership_index`: see Configuration.since; `told_removed`: see `removed`."""
        self.state = State(
            name, recovered, settings, random, encode, commit_index, membership_index
        )
        self.state.told_removed = told_removed
        self.state.reset_election_deadline(now)
        self._now = now
        self._next_ticket = 1
        self.may_change_voters: Callable[[], bool] = lambda: True
        """Lets the caller postpone a promotion, or the end of a joint configuration."""

    # ---- events and requests

    def receive(self, now: float, sender: str, message: Message) -> None:
        """Handle a message from a peer. Each request gets exactly one response, in the next update
        or a later one. The response to a snapshot chunk may have to wait for `chunk_written`."""
        self._now = now
        state = self.state
        match message:
            case AppendEntriesRequest():
                append_entries.handle_request(state, now, sender, message)
            case AppendEntriesResponse():
                append_entries.handle_response(state, now, sender, message)
            case RequestVoteRequest():
                request_vote.handle_request(state, now, sender, message)
            case RequestVoteResponse():
                request_vote.handle_response(state, now, sender, message)
            case InstallSnapshotRequest():
                install_snapshot.handle_request(state, now, sender, message)
            case InstallSnapshotResponse():
                install_snapshot.handle_response(state, now, sender, message)
            case TimeoutNowRequest():
                timeout_now.handle_request(state, now, sender, message)
            case TimeoutNowResponse():
                timeout_now.handle_response(state, now, message)
            case _:
                assert_never(message)

    def unanswered(self, now: float, peer: str, request_id: int) -> None:
        """Report that a request to `peer` got no response. The caller must end each request with
        its response or with this call."""
        self._now = now
        append_entries.unanswered(self.state, peer, request_id)
        request_vote.unanswered(self.state, now, peer)

    def peer_exited(self, now: float, peer: str) -> None:
        """Report that the process of `peer` has probably exited. Safety does not depend on it."""
        self._now = now
        request_vote.peer_exited(self.state, now, peer)

    def timed_out(self, now: float) -> None:
        """Report that the deadline of the last update has passed. Calls before it do no harm."""
        self._now = now
        timeouts.timed_out(self.state, now)

    def propose(
        self, now: float, payloads: Sequence[bytes], kind: EntryType = EntryType.COMMAND
    ) -> tuple[int, int]:
        """Append commands to the log. Returns the index of the first command, and the term of all.

        They are committed when an update's `commit_index` reaches them, if the entries there still
        have this term. Raises NotLeader, Busy.
        """
        self._now = now
        state = self._leading("is transferring leadership")
        uncommitted_bytes = state.uncommitted_bytes
        if uncommitted_bytes > state.settings.max_uncommitted_bytes:
            raise Busy(f"{uncommitted_bytes} bytes are waiting to be committed")
        return append_entries.append(state, kind, payloads), state.current_term

    def change_membership(self, now: float, change: MembershipChange) -> tuple[int, int]:
        """Start to change the members (paper section 6). Returns index and term of the first entry.

        The leader, or the next one, completes the change without further calls. Raises NotLeader,
        Busy, ChangeRefused.
        """
        self._now = now
        state = self._leading("is transferring leadership")
        if (reason := membership.why_busy(state)) is not None:
            raise Busy(f"{reason}: one change at a time")
        return membership.begin(state, now, change), state.current_term

    def removed(self, now: float) -> None:
        """Record that this server was removed, as a member has told it. From now on it does not
        campaign, but it still answers requests."""
        self._now = now
        state = self.state
        if not state.told_removed:
            state.told_removed = True
            state.note("is no longer a member of the cluster", "warning", event="member-changed")
        if state.role is not LEADER or membership.must_step_down(state):
            become_follower(state, now, state.current_term, None)

    def rank(self, ranks: Mapping[str, int]) -> None:
        """Set this leader's preferences for a successor. The highest rank wins; 0 excludes."""
        self.state.ranks = dict(ranks)

    def set_details(self, wanted: bool) -> None:
        """Choose whether updates contain notes of level debug. By default they do."""
        self.state.has_details = wanted

    def read_index(
        self, now: float, witness: Witness | None = None, *, needs_index: bool = True
    ) -> int:
        """Ask for a linearizable read. The returned ticket comes back in an update's `reads`.

        Without `needs_index`, the answer only proves that this server is still the leader. Raises
        NotLeader.
        """
        self._now = now
        state = self._leading(None)
        ticket = self._next_ticket
        self._next_ticket += 1
        read_index.ask(state, ticket, witness, needs_index)
        return ticket

    def hurry(self, now: float, follower: str) -> None:
        """Send this follower entries and commits without delay for a while."""
        if follower in self.state.progress:
            self.state.progress[follower].hurried_until = now + pacing.HURRY

    def expect_promise(self, follower: str) -> bool:
        """Record that the follower wants a promise for the newest entries, and return whether it
        can get one soon. If so, it gets these entries immediately."""
        return promises.expect(self.state, follower)

    def promise(self, follower: str, index: int) -> bool:
        """Give the follower a promise for `index`, if that is allowed now. Return whether it is."""
        return promises.give(self.state, follower, index)

    def promised(self, term: int, index: int) -> None:
        """Record a promise that did not come with an AppendEntries."""
        promises.hear(self.state, term, index)

    def witness(self) -> Witness:
        """Return this server's witness statement for the reads that have begun so far."""
        state = self.state
        return Witness(state.name, state.current_term, promises.report(state))

    def transfer_leadership(
        self, now: float, target: str | None = None, *, resign: bool = False
    ) -> str:
        """Transfer leadership to `target`, or else to the best follower. Return the target's name.

        The best follower has the highest rank, then the longest log. With `resign`, this server
        steps down after an election timeout, even if nobody has taken over. Raises NotLeader, Busy,
        TransferRefused.
        """
        self._now = now
        state = self._leading("is already transferring leadership")
        if target is None:
            target = self._best_successor(now)
        if target == state.name:
            raise TransferRefused(f"{target} is already the leader")
        if target not in state.configuration.voters:
            raise TransferRefused(f"{target} is not a voter")
        state.transfer = Transfer(target, now + state.settings.election_timeout[0], resign=resign)
        state.note(f"is transferring leadership to {target} in term {state.current_term}", "info")
        return target

    def set_may_lead(self, now: float, may_lead: bool) -> None:
        """Set whether this server may lead. It may not while its disk accepts no writes. Then it
        does not campaign, and a leader transfers leadership to the best follower, or steps down."""
        self._now = now
        state = self.state
        state.may_lead = may_lead
        if not may_lead and state.role is not Role.FOLLOWER:
            self._resign(now)

    def set_reluctant(self, now: float, is_reluctant: bool) -> None:
        """Set whether this server campaigns only as a last resort. It cannot just abstain: if it
        has the longest log of a majority, nobody else can win. If it wins, the caller transfers
        leadership afterwards."""
        self._now = now
        state = self.state
        if is_reluctant != state.is_reluctant:
            state.is_reluctant = is_reluctant
            if state.role is not LEADER:
                state.reset_election_deadline(now)

    def campaign_if_only_voter(self, now: float) -> bool:
        """End the election timeout now if this server is the only voter, and return whether it is.
        Every other condition for a campaign still applies."""
        self._now = now
        if self.state.is_only_voter:
            self.state.election_deadline = now
        return self.state.is_only_voter

    def abstain(self, until: float) -> None:
        """Start no election before `until`, unless another server has led meanwhile. This server
        still votes, and it still campaigns if a leader transfers leadership to it."""
        self.state.abstains_until = until

    def snapshot_taken(self, now: float, metadata: SnapshotMetadata, compact_index: int) -> None:
        """Record that a snapshot is durable, and drop the log up to `compact_index` (section 7)."""
        self._now = now
        state = self.state
        if metadata.last_included_index <= state.snapshot.last_included_index:
            return  # a newer one has come from the leader
        assert compact_index <= metadata.last_included_index <= state.commit_index
        state.snapshot = metadata
        state.log.compact(compact_index)
        later = [pair for pair in state.configurations if pair[0] > metadata.last_included_index]
        state.configurations = [
            (metadata.last_included_index, metadata.configuration),
            *later,
        ]

    def compact(self, index: int) -> None:
        """Drop the log up to `index`, which the current snapshot covers."""
        assert index <= self.state.snapshot.last_included_index
        self.state.log.compact(index)

    def persisted(self, now: float, update: Update) -> None:
        """Record that `update` is durable. Updates must be saved in their order."""
        self._now = now
        state = self.state
        if update.snapshot_to_install is not None:
            installed = update.snapshot_to_install.last_included_index
            state.persisted_index = max(state.persisted_index, installed)
        if update.entries and update.truncations == state.truncations:
            state.persisted_index = max(state.persisted_index, update.entries[-1].index)
        if update.hard_state is not None:
            state.persisted_hard_state = update.hard_state
            own_vote = update.hard_state == state.hard_state
            if own_vote and state.role is Role.CANDIDATE and state.voted_for == state.name:
                request_vote.own_vote_saved(state, now)

    def entries_read(self, now: float, peer: str, entries: Sequence[Entry]) -> None:
        """Provide the `entries_wanted` of an update, or nothing if they could not be read."""
        self._now = now
        append_entries.entries_read(self.state, now, peer, tuple(entries))

    def chunk_written(
        self, now: float, sender: str, request: InstallSnapshotRequest, next_offset: int
    ) -> None:
        """Report that a chunk of an update's `snapshot_chunks` was handled. The first `next_offset`
        bytes of the snapshot are now stored."""
        self._now = now
        install_snapshot.chunk_written(self.state, now, sender, request, next_offset)

    # ---- the result

    def take_update(self) -> Update:
        """Return what has changed since the last call."""
        state = self.state
        if state.role is LEADER:
            self._lead()
        elif state.promise[1] > state.commit_index:
            promises.follow(state)
        log, hard_state = state.log, state.hard_state
        entries = log.slice(state.given_index + 1, 2**62)
        assert entries is not None, "entries stay in memory until they are saved"
        commit_index = min(state.commit_index, state.persisted_index)
        # This runs in every turn, and most lists are empty. The checks save the calls for those.
        update = Update(
            _taken(state.messages) if state.messages else (),
            hard_state if hard_state != state.given_hard_state else None,
            state.snapshot_to_install,
            entries,
            _taken(state.messages_after_save) if state.messages_after_save else (),
            commit_index,
            _taken(state.reads_ready) if state.reads_ready else (),
            _taken(state.entries_wanted) if state.entries_wanted else (),
            _taken(state.snapshot_chunks) if state.snapshot_chunks else (),
            timeouts.next_deadline(state),
            _taken(state.notes) if state.notes else (),
            state.truncations,
        )
        state.given_hard_state = hard_state
        state.given_index = log.last_index
        state.snapshot_to_install = None
        log.evict(commit_index, state.settings.tail_bytes)
        return update

    def has_quorum(self, now: float) -> bool:
        """True if this server leads and a majority responded within the last election timeout."""
        return append_entries.has_quorum(self.state, now)

    # ---- private

    def _lead(self) -> None:
        """Rules for leaders (Figure 2), applied once for all calls since the last update."""
        state, now = self.state, self._now
        if state.commit_index < state.log.last_index:
            append_entries.advance_commit_index(state)
        membership.advance_membership_change(state, now, self.may_change_voters)
        if membership.must_step_down(state):
            self._resign(now)
        timeout_now.continue_transfer(state)
        last_index, state.pacing.deadline = state.log.last_index, math.inf
        for peer, progress in state.progress.items():
            is_behind = progress.next_index <= last_index and progress.mode is not SNAPSHOT
            if is_behind and pacing.may_send_entries(state, now, peer, progress):
                append_entries.send_entries(state, now, peer, progress)
            if progress.mode is SNAPSHOT:
                install_snapshot.send_chunk(state, now, peer, progress)
        if state.reads:
            read_index.confirm(state)
            read_index.send_round(state, now)
        commit_notice.notify_followers(state, now)

    def _leading(self, transfer_note: str | None) -> State:
        state = self.state
        if state.role is not LEADER:
            raise NotLeader(state.leader)
        if transfer_note is not None and state.transfer is not None:
            raise Busy(f"{state.name} {transfer_note} to {state.transfer.target}")
        return state

    def _resign(self, now: float) -> None:
        """Transfer leadership, and step down after an election timeout in any case. If nobody can
        take over, step down immediately."""
        state = self.state
        if state.role is LEADER and state.transfer is not None:
            state.transfer.resign = True
            return
        try:
            self.transfer_leadership(now, resign=True)
        except (NotLeader, TransferRefused) as error:
            state.detail("steps down without a leadership transfer: %s", error)
            become_follower(state, now, state.current_term, None)

    def _best_successor(self, now: float) -> str:
        state = self.state
        oldest = now - state.settings.election_timeout[0]
        candidates = [
            (state.ranks.get(peer, 1), progress.match_index, peer)
            for peer, progress in state.progress.items()
            if peer in state.configuration.voters
            and progress.answers
            and progress.last_contact >= oldest
            and state.ranks.get(peer, 1) > 0
        ]
        if not candidates:
            raise TransferRefused("no other eligible voter responds")
        return max(candidates)[2]


def _taken(growing: list[T]) -> tuple[T, ...]:
    """Return the items of a list and empty it."""
    taken = tuple(growing)
    growing.clear()
    return taken
