"""InstallSnapshot (paper section 7, Figure 13). The node reads and writes the snapshot's bytes."""

from __future__ import annotations

from raftd.raft.messages import InstallSnapshotRequest, InstallSnapshotResponse
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.progress import SNAPSHOT, Progress
from raftd.raft.roles import become_follower
from raftd.raft.state import LEADER, Role, State
from raftd.raft.update import SnapshotChunk

# ---- the leader


def send_chunk(state: State, now: float, peer: str, progress: Progress) -> None:
    """Send the next chunk, one at a time. When there is a newer snapshot, start again with it."""
    if not progress.has_room(1):
        return
    snapshot = state.snapshot
    if progress.snapshot_index != snapshot.last_included_index:
        progress.snapshot_index = snapshot.last_included_index
        progress.snapshot_offset = 0
        state.note(f"is sending {peer} a snapshot up to index {progress.snapshot_index}", "info")
    offset = progress.snapshot_offset
    request = InstallSnapshotRequest(
        state.current_term,
        snapshot.last_included_index,
        snapshot.last_included_term,
        snapshot.configuration,
        offset,
        state.new_request_id(),
        snapshot.size,
        snapshot.checksum,
        done=offset + state.settings.snapshot_chunk_bytes >= snapshot.size,
    )
    progress.in_flight[request.request_id] = progress.snapshot_index
    progress.last_sent = now
    state.send(peer, request)


def handle_response(
    state: State, now: float, sender: str, response: InstallSnapshotResponse
) -> None:
    if response.term > state.current_term:
        become_follower(state, now, response.term, None)
        return
    progress = state.progress.get(sender)
    if response.term < state.current_term or progress is None:
        return
    progress.last_contact = now
    progress.answers = True
    progress.acknowledged_id = max(progress.acknowledged_id, response.request_id)
    if progress.in_flight.pop(response.request_id, None) is None:
        return
    if progress.mode is not SNAPSHOT:
        return
    if response.installed:
        progress.matched(min(response.last_included_index, state.log.last_index))
        progress.probe(progress.match_index + 1)
        state.note(
            f"finished sending {sender} a snapshot up to index {progress.match_index}", "info"
        )
    elif response.last_included_index == progress.snapshot_index:
        progress.snapshot_offset = min(response.next_offset, state.snapshot.size)


# ---- the follower


def handle_request(state: State, now: float, sender: str, request: InstallSnapshotRequest) -> None:
    if request.term < state.current_term or (
        request.term == state.current_term and state.role is LEADER
    ):
        _respond(state, sender, request, 0, installed=False)
        return
    if request.term > state.current_term or sender != state.leader:
        become_follower(state, now, request.term, sender)
    state.last_leader_contact = now
    state.reset_election_deadline(now)
    if request.last_included_index <= state.commit_index:
        _respond(state, sender, request, request.size, installed=True)
        return
    state.snapshot_chunks.append(SnapshotChunk(sender, request))


def chunk_written(
    state: State, now: float, sender: str, request: InstallSnapshotRequest, next_offset: int
) -> None:
    """Respond to a chunk when the node has stored the first `next_offset` bytes. If the request is
    `done` and `next_offset` is its size, the snapshot is complete and its checksum is verified."""
    complete = request.done and next_offset == request.size
    current = request.term == state.current_term and state.role is Role.FOLLOWER
    if not complete or not current:
        _respond(state, sender, request, next_offset, installed=False)
        return
    if request.last_included_index > state.commit_index:
        _install(state, request)
    _respond(state, sender, request, next_offset, installed=True)


def _install(state: State, request: InstallSnapshotRequest) -> None:
    """Figure 13, 6: "if existing log entry has same index and term as snapshot's last included
    entry, retain log entries following it"; 7: else discard the entire log."""
    index, term = request.last_included_index, request.last_included_term
    metadata = SnapshotMetadata(index, term, request.configuration, request.size, request.checksum)
    if state.log.term(index) == term:
        state.log.compact(index)
        later = [pair for pair in state.configurations if pair[0] > index]
    else:
        state.log.restart_at(index, term)
        state.persisted_index = min(state.persisted_index, state.commit_index)
        state.given_index = index
        state.truncations += 1
        later = []
    state.configurations = [(index, metadata.configuration), *later]
    state.given_index = max(state.given_index, index)
    state.snapshot = metadata
    state.snapshot_to_install = metadata
    state.commit_index = index
    state.note(f"is installing a snapshot up to index {index} (term {term})", "info")


def _respond(
    state: State,
    sender: str,
    request: InstallSnapshotRequest,
    next_offset: int,
    *,
    installed: bool,
) -> None:
    response = InstallSnapshotResponse(
        state.current_term,
        request.last_included_index,
        next_offset,
        request.request_id,
        installed,
    )
    match_index = request.last_included_index if installed else 0
    state.respond(sender, response, match_index=match_index)
