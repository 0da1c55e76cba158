"""`TracedRaft`: a `Raft` that writes a state trace."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from raftd.raft.changes import Change
from raftd.raft.log import Entry, EntryType
from raftd.raft.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    Message,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raftd.raft.raft import Raft
from raftd.raft.state import Role
from raftd.raft.update import Outgoing, Update
from raftd.state_trace.events import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    NOBODY,
    ROLES,
    LastEvents,
    Sink,
    State,
    TracedMessage,
    TraceEvent,
    append,
    appended,
    index_of,
    installed,
    match_of,
    snapshot,
    vote_asked,
    voted,
)

_TRACED = (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)


class TracedRaft(Raft):
    """Reports the events of a `Raft` to `sink`. The attributes from `_term` to `_log` are the state
    of this server as the trace has shown it so far."""

    def __init__(self, sink: Sink, *args: Any, **others: Any) -> None:
        """All arguments after `sink` are those of `Raft`."""
        super().__init__(*args, **others)
        self._sink = sink
        state = self.state
        durable = self._durable(sink.last_events(state.name))
        self._term, self._vote = state.current_term, state.voted_for or NOBODY
        if self._term > durable.term and state.voted_for is None:
            self._term, self._vote = durable.term, durable.vote
        self._floor = durable.commit
        self._commit = max(self._floor, index_of(state.commit_index))
        self._role = FOLLOWER
        self._log = index_of(state.log.last_index)
        self._emitted = [0, 0]
        """How many of the update's `messages` and `messages_after_save` are in the trace."""
        self._with_entries: dict[tuple[str, int], bool] = {}
        """(peer, request id) of each unanswered AppendEntries -> True if it has entries."""
        self._answers_heartbeat = False
        self._emit("InitState")

    def _durable(self, recent: LastEvents | None) -> State:
        """Return the state from which the specification restarts this server. If it was killed
        after a save, but before it had traced that, write the missing "Ready" now."""
        if recent is None:
            return State()
        if self._is_saved(recent.saved) or not self._is_saved(recent.newest):
            return recent.saved.state
        self._sink.write(msgspec.structs.replace(recent.newest, name="Ready", msg=None, prop=None))
        return recent.newest.state

    def _is_saved(self, event: TraceEvent) -> bool:
        """Return whether the disk has the state in which this event left the server."""
        state = self.state
        voted = state.current_term, state.voted_for
        return event.log == index_of(state.log.last_index) and (
            state.voted_for is None or voted == (event.state.term, event.state.vote)
        )

    # ---- events and requests

    def use_shortcuts(self) -> None:
        """Enable the shortcuts except for promises, which the specification lacks."""
        super().use_shortcuts()
        self.state.gives_promises = False

    def receive(self, now: float, sender: str, message: Message) -> None:
        state = self.state
        before = _Before(self, sender)
        self._answers_heartbeat = isinstance(message, AppendEntriesRequest) and not message.entries
        super().receive(now, sender, message)
        match message:
            case AppendEntriesRequest():
                if message.term >= before.term or self._term == before.term:
                    self._received(append(sender, state.name, message), "Request")
            case RequestVoteRequest():
                self._vote_requested(before, sender, message)
            case AppendEntriesResponse():
                with_entries = self._with_entries.pop((sender, message.request_id), None)
                leads = before.role is Role.LEADER and message.term == before.term
                is_old = with_entries and message.success and message.match_index <= before.match
                if with_entries is not None and (
                    (leads and not is_old) or message.term > before.term
                ):
                    answer = appended(sender, state.name, message, heartbeat=not with_entries)
                    self._received(answer, "Response")
            case RequestVoteResponse():
                counts = before.role is Role.CANDIDATE and message.term == before.term
                if not message.pre_vote and (
                    (counts and message.vote_granted and not before.had_voted)
                    or message.term > before.term
                ):
                    self._received(voted(sender, state.name, message), "Response")
            case InstallSnapshotResponse():
                known = self._with_entries.pop((sender, message.request_id), None) is not None
                if known and message.installed and message.term == before.term:
                    self._received(installed(sender, state.name, message), "Response")
        self._emit_changes()

    def unanswered(self, now: float, peer: str, request_id: int) -> None:
        self._with_entries.pop((peer, request_id), None)
        super().unanswered(now, peer, request_id)

    def timed_out(self, now: float) -> None:
        super().timed_out(now)
        self._emit_changes()

    def propose(
        self, now: float, payloads: Sequence[bytes], kind: EntryType = EntryType.COMMAND
    ) -> tuple[int, int]:
        appended = super().propose(now, payloads, kind)
        self._emit_changes()
        return appended

    def change_membership(self, now: float, change: Change) -> tuple[int, int]:
        appended = super().change_membership(now, change)
        self._emit_changes()
        return appended

    def removed(self, now: float) -> None:
        super().removed(now)
        self._emit_changes()

    def set_may_lead(self, now: float, may_lead: bool) -> None:
        super().set_may_lead(now, may_lead)
        self._emit_changes()

    def persisted(self, now: float, update: Update) -> None:
        state = self.state
        had_voted = state.name in state.votes
        super().persisted(now, update)
        if not (update.needs_save or update.messages_after_save):
            return
        self._emit("Ready")
        name, term = state.name, state.current_term
        if self._role == CANDIDATE and not had_voted and update.hard_state is not None:
            if state.role is Role.LEADER or name in state.votes:
                own = TracedMessage("MsgVoteResp", term, from_=name, to=name)
                self._emit("ReceiveRequestVoteResponse", own)
        elif self._role == LEADER and update.entries and update.entries[-1].term == term:
            index = index_of(update.entries[-1].index)
            own = TracedMessage("MsgAppResp", term, from_=name, to=name, index=index)
            self._emit("ReceiveAppendEntriesResponse", own)
        self._emit_changes()

    def entries_read(self, now: float, peer: str, entries: Sequence[Entry]) -> None:
        super().entries_read(now, peer, entries)
        self._emit_changes()

    def chunk_written(
        self, now: float, sender: str, request: InstallSnapshotRequest, next_offset: int
    ) -> None:
        before = self.state.snapshot
        super().chunk_written(now, sender, request, next_offset)
        if self.state.snapshot != before:
            self._received(snapshot(sender, self.state.name, request), "Request")
        self._emit_changes()

    # ---- the result

    def take_update(self) -> Update:
        update = super().take_update()
        state = self.state
        commits = self._role == LEADER and index_of(state.commit_index) > self._commit
        if commits:
            self._commit = index_of(state.commit_index)
            self._emit("Commit")
        self._emit_changes(update)
        if self._role == LEADER and update.entries:
            own = TracedMessage(
                "MsgAppResp", self._term, from_=state.name, to=state.name, index=self._log
            )
            self._emit("SendAppendEntriesResponse", own)
        if commits or any(map(_is_traced, update.messages)):
            # In the specification the commit index is durable.
            self._emit("Ready")
        self._emitted = [0, 0]
        return update

    # ---- private

    def _emit(
        self, name: str, msg: TracedMessage | None = None, prop: Mapping[str, Any] | None = None
    ) -> None:
        members = self.state.configuration
        conf = (members.voters, members.outgoing_voters)
        state = State(self._term, self._vote, self._commit)
        nid = self.state.name
        self._sink.write(TraceEvent(name, nid, state, self._role, self._log, conf, msg, prop))

    def _received(self, message: TracedMessage, kind: str) -> None:
        """Report a message that was received, and then what it has changed."""
        rpc = "RequestVote" if message.type.startswith("MsgVote") else "AppendEntries"
        self._emit(f"Receive{rpc}{kind}", message)
        leads_us_back = (rpc, kind) == ("AppendEntries", "Request") and self._role == CANDIDATE
        if message.term > self._term:
            self._term, self._vote, self._role = message.term, NOBODY, FOLLOWER
            self._emit("BecomeFollower")
        elif leads_us_back and message.term == self._term:
            self._role = FOLLOWER
            self._emit("BecomeFollower")
        if self._term == self.state.current_term and self._role == FOLLOWER:
            self._vote = self.state.voted_for or NOBODY

    def _vote_requested(self, before: _Before, sender: str, request: RequestVoteRequest) -> None:
        """Report the request if the algorithm used the specification's rules: vote and log only."""
        state = self.state
        judged = request.term == state.current_term and not request.pre_vote
        granted = judged and state.voted_for == sender
        vote = before.voted_for if request.term == before.term else None
        log = state.log
        up_to_date = (request.last_log_term, request.last_log_index) >= (
            log.last_term,
            log.last_index,
        )
        if (judged and granted == (up_to_date and vote in {None, sender})) or (
            not request.pre_vote and request.term < before.term == self._term
        ):
            self._received(vote_asked(sender, state.name, request), "Request")

    def _emit_changes(self, update: Update | None = None) -> None:
        """Report what a call has changed of role, log and messages, in that order."""
        state = self.state
        role = ROLES[state.role]
        messages = state.messages if update is None else update.messages
        later = state.messages_after_save if update is None else update.messages_after_save
        new = [*messages[self._emitted[0] :], *later[self._emitted[1] :]]
        self._emitted = [len(messages), len(later)]
        if self._role == LEADER and role != LEADER:
            for outgoing in filter(_is_from_leader, new):
                self._sent(outgoing)
            new = [outgoing for outgoing in new if not _is_from_leader(outgoing)]
            self._role = FOLLOWER
            self._emit("BecomeFollower")
        if role == CANDIDATE and self._term < state.current_term:
            self._emit_election(state.current_term)
        elif role == LEADER and self._role == CANDIDATE:
            self._role = LEADER
            self._emit("BecomeLeader")
        elif role == FOLLOWER and self._role == CANDIDATE:
            self._role = FOLLOWER
            self._emit("BecomeFollower")
        last = index_of(state.log.last_index)
        while role == LEADER and self._log < last:
            self._emit("Replicate")
            self._log += 1
        self._log = last
        if role != LEADER:
            self._commit = max(self._floor, index_of(state.commit_index))
        for outgoing in new:
            self._sent(outgoing)

    def _emit_election(self, term: int) -> None:
        """Report an election, after one for each term that was learned from pre-votes."""
        self._role, self._vote = CANDIDATE, self.state.name
        while self._term < term:
            self._term += 1
            self._emit("BecomeCandidate")
        own = TracedMessage("MsgVoteResp", term, from_=self.state.name, to=self.state.name)
        self._emit("SendRequestVoteResponse", own)

    def _sent(self, outgoing: Outgoing) -> None:
        name, to, message = self.state.name, outgoing.to, outgoing.message
        match message:
            case AppendEntriesRequest():
                self._with_entries[to, message.request_id] = bool(message.entries)
                prop = self._progress(to) if message.entries else None
                self._emit("SendAppendEntriesRequest", append(name, to, message), prop)
            case AppendEntriesResponse():
                answer = appended(name, to, message, heartbeat=self._answers_heartbeat)
                self._emit("SendAppendEntriesResponse", answer)
            case RequestVoteRequest(pre_vote=False):
                self._emit("SendRequestVoteRequest", vote_asked(name, to, message))
            case RequestVoteResponse(pre_vote=False):
                self._emit("SendRequestVoteResponse", voted(name, to, message))
            case InstallSnapshotRequest(done=True):
                self._with_entries[to, message.request_id] = True
                self._emit("SendAppendEntriesRequest", snapshot(name, to, message))
            case InstallSnapshotResponse(installed=True):
                self._emit("SendAppendEntriesResponse", installed(name, to, message))

    def _progress(self, peer: str) -> dict[str, int] | None:
        progress = self.state.progress.get(peer)
        if progress is None:
            return None
        return {"match": match_of(progress.match_index), "next": index_of(progress.next_index)}


def _is_traced(outgoing: Outgoing) -> bool:
    """True if this message appears in the trace. Pre-votes, for example, do not."""
    message = outgoing.message
    return isinstance(message, _TRACED) and not getattr(message, "pre_vote", False)


def _is_from_leader(outgoing: Outgoing) -> bool:
    return isinstance(outgoing.message, AppendEntriesRequest | InstallSnapshotRequest)


class _Before:
    """Part of a server's state before it gets a message from `sender`."""

    __slots__ = ("had_voted", "match", "role", "term", "voted_for")

    def __init__(self, raft: Raft, sender: str) -> None:
        state = raft.state
        self.term = state.current_term
        self.role = state.role
        self.voted_for = state.voted_for
        self.had_voted = sender in state.votes
        progress = state.progress.get(sender)
        self.match = progress.match_index if progress is not None else 0
