"""The RPCs between servers, with the paper's names (Figure 2, Figure 13; thesis 3.10 and 9.6).

Sender and recipient are not part of a message, but of its envelope. Each request has a `request_id`
that its sender does not use again until it restarts. It gets exactly one response, with the same
id. The decoder rejects terms and indexes outside [0, 2**63).
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry

Counter = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class RequestVoteRequest(msgspec.Struct, frozen=True, tag="vote?"):
    """Paper 5.2, 5.4. A pre-vote only asks how the recipient would vote (thesis 9.6)."""

    term: Counter
    last_log_index: Counter
    last_log_term: Counter
    request_id: Counter
    pre_vote: bool = False
    leadership_transfer: bool = False


class RequestVoteResponse(msgspec.Struct, frozen=True, tag="vote!"):
    term: Counter
    vote_granted: bool
    request_id: Counter
    pre_vote: bool = False


class AppendEntriesRequest(
    msgspec.Struct, frozen=True, tag="append?", omit_defaults=True, gc=False
):
    """Paper 5.3. Without entries it is a heartbeat. Between nodes, the entries are encoded apart
    from the rest (raftd/wire/codec.py)."""

    term: Counter
    prev_log_index: Counter
    prev_log_term: Counter
    leader_commit: Counter
    request_id: Counter
    entries: tuple[Entry, ...] = ()
    promise: Counter = 0
    """See promises.py."""


class AppendEntriesResponse(msgspec.Struct, frozen=True, tag="append!", omit_defaults=True):
    """If `success`, the follower has saved the same entries as the leader up to `match_index`.

    Otherwise `match_index` is 0, and `conflict_index` is the largest index before the request's
    prev_log_index where the logs may still agree (end of paper 5.3). `conflict_term` is the term
    there. `conflict_index` never exceeds the follower's last log index.
    """

    term: Counter
    success: bool
    request_id: Counter
    match_index: Counter = 0
    conflict_index: Counter = 0
    conflict_term: Counter = 0
    saved_index: Counter = 0
    """The response to a request with a promise: see `promises.report`."""


class InstallSnapshotRequest(msgspec.Struct, frozen=True, tag="snapshot?"):
    """One chunk of a snapshot (paper section 7, Figure 13).

    The algorithm leaves `data` empty, and the node fills in the chunk at `offset`. `size` (in
    bytes) and `checksum` (SHA-256 in hex) are those of the whole snapshot.
    """

    term: Counter
    last_included_index: Counter
    last_included_term: Counter
    configuration: Configuration
    offset: Counter
    request_id: Counter
    size: Counter = 0
    checksum: str = ""
    data: bytes = b""
    done: bool = False


class InstallSnapshotResponse(msgspec.Struct, frozen=True, tag="snapshot!"):
    """The follower has `next_offset` bytes of the snapshot, or has `installed` all of it."""

    term: Counter
    last_included_index: Counter
    next_offset: Counter
    request_id: Counter
    installed: bool = False


class TimeoutNowRequest(msgspec.Struct, frozen=True, tag="timeout-now?"):
    """Thesis 3.10: the leader transfers leadership, and the recipient campaigns immediately."""

    term: Counter
    request_id: Counter


class TimeoutNowResponse(msgspec.Struct, frozen=True, tag="timeout-now!"):
    term: Counter
    request_id: Counter


Request = RequestVoteRequest | AppendEntriesRequest | InstallSnapshotRequest | TimeoutNowRequest
Response = (
    RequestVoteResponse | AppendEntriesResponse | InstallSnapshotResponse | TimeoutNowResponse
)
Message = Request | Response
