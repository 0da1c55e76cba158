"""The events of a state trace, and raftd's messages in their form."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

import msgspec

from raftd.raft.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raftd.raft.state import Role

NOBODY = "0"
FOLLOWER, CANDIDATE, LEADER = "StateFollower", "StateCandidate", "StateLeader"
ROLES = {
    Role.FOLLOWER: FOLLOWER,
    Role.PRE_CANDIDATE: FOLLOWER,
    Role.CANDIDATE: CANDIDATE,
    Role.LEADER: LEADER,
}


class State(msgspec.Struct, frozen=True):
    """The state of a server. `vote` is NOBODY if it has not voted."""

    term: int = 0
    vote: str = NOBODY
    commit: int = 1


class TracedMessage(msgspec.Struct, frozen=True, rename="camel"):
    """A MsgVote, MsgVoteResp, MsgApp, MsgAppResp, MsgHeartbeat, MsgHeartbeatResp or MsgSnap.

    `entries` is their number, or for a snapshot its last index.
    """

    type: str
    term: int
    from_: str = msgspec.field(name="from")
    to: str
    entries: int = 0
    log_term: int = 0
    index: int = 0
    commit: int = 0
    vote: str = NOBODY
    reject: bool = False
    reject_hint: int = 0


class TraceEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """`log` is the last index. `conf` has the voters and, if it is joint, the outgoing voters."""

    name: str
    nid: str
    state: State
    role: str
    log: int
    conf: tuple[Sequence[str], Sequence[str]]
    msg: TracedMessage | None = None
    prop: Mapping[str, Any] | None = None


class LastEvents(msgspec.Struct, frozen=True):
    """What the trace shows of a node's previous run: the last event that reported its state as
    saved, and its newest event."""

    saved: TraceEvent
    newest: TraceEvent

    def and_then(self, event: TraceEvent) -> LastEvents:
        return LastEvents(event if event.name in SAVED else self.saved, event)


SAVED = ("Ready", "InitState")


class Sink(Protocol):
    """Receives events. `last_events` returns `None` for a node without a previous run."""

    def write(self, event: TraceEvent) -> None: ...

    def last_events(self, node: str) -> LastEvents | None: ...


def line(event: TraceEvent, nanoseconds: int) -> bytes:
    """Encode an event as zap does. The time comes first, because scripts sort lines as text."""
    seconds, rest = divmod(nanoseconds, 10**9)
    start = f'{{"level":"debug","ts":{seconds}.{rest:09},"caller":"raftd","msg":"trace"'
    return b'%s,"tag":"trace","event":%s}\n' % (start.encode(), msgspec.json.encode(event))


def index_of(index: int) -> int:
    """Convert an index to the specification's, whose entry 1 is the initial configuration."""
    return index + 1


def match_of(index: int) -> int:
    """Convert a match index to the specification's. It is 0 until the follower confirms one."""
    return index + 1 if index else 0


def term_of(index: int, term: int) -> int:
    """Return the specification's term for the entry at raftd's `index`."""
    return term if index else 1


def voted(sender: str, to: str, response: RequestVoteResponse) -> TracedMessage:
    rejected = not response.vote_granted
    return TracedMessage("MsgVoteResp", response.term, from_=sender, to=to, reject=rejected)


def snapshot(sender: str, to: str, request: InstallSnapshotRequest) -> TracedMessage:
    last = index_of(request.last_included_index)
    return TracedMessage("MsgSnap", request.term, from_=sender, to=to, entries=last)


def installed(sender: str, to: str, response: InstallSnapshotResponse) -> TracedMessage:
    index = index_of(response.last_included_index)
    return TracedMessage("MsgAppResp", response.term, from_=sender, to=to, index=index)


def append(sender: str, to: str, request: AppendEntriesRequest) -> TracedMessage:
    last = request.prev_log_index + len(request.entries)
    commit = min(request.leader_commit, last)
    if not request.entries:
        # In the specification, a heartbeat has no previous entry, and its commit index never
        # exceeds what the follower is known to have.
        beat = index_of(commit) if request.prev_log_index else 0
        return TracedMessage("MsgHeartbeat", request.term, from_=sender, to=to, commit=beat)
    return TracedMessage(
        "MsgApp",
        request.term,
        from_=sender,
        to=to,
        entries=len(request.entries),
        index=index_of(request.prev_log_index),
        log_term=term_of(request.prev_log_index, request.prev_log_term),
        commit=index_of(commit),
    )


def appended(
    sender: str, to: str, response: AppendEntriesResponse, *, heartbeat: bool
) -> TracedMessage:
    if heartbeat and response.success:
        return TracedMessage("MsgHeartbeatResp", response.term, from_=sender, to=to)
    return TracedMessage(
        "MsgAppResp",
        response.term,
        from_=sender,
        to=to,
        index=index_of(response.match_index) if response.success else 0,
        log_term=response.conflict_term,
        reject=not response.success,
        reject_hint=0 if response.success else index_of(response.conflict_index),
    )


def vote_asked(sender: str, to: str, request: RequestVoteRequest) -> TracedMessage:
    return TracedMessage(
        "MsgVote",
        request.term,
        from_=sender,
        to=to,
        index=index_of(request.last_log_index),
        log_term=term_of(request.last_log_index, request.last_log_term),
    )
