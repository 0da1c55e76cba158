"""ReadIndex: linearizable reads without a log entry (thesis 6.4)."""

from __future__ import annotations

from raftd.raft import append_entries, pacing, quorum
from raftd.raft.state import PendingRead, State
from raftd.raft.update import ReadReady


def ask(state: State, ticket: int) -> None:
    """Save the commit index as the read index (thesis 6.4). It is reliable only after this term's
    no-op is committed, so the read waits at least until that entry is applied."""
    state.reads.append(PendingRead(ticket, max(state.commit_index, state.term_start_index)))


def send_round(state: State, now: float) -> None:
    """Thesis 6.4: "issues a new round of heartbeats and waits for their acknowledgments from a
    majority". There is one round at a time, and it serves all reads that arrived before it."""
    if not state.reads:
        return
    required_id = state.reads[0].required_id
    if required_id is None:
        required_id = state.next_request_id
        for read in state.reads:
            read.required_id = required_id
    preferred = state.pacing.for_reads
    for peer, progress in state.progress.items():
        if progress.asked_id < required_id and (
            peer in preferred or pacing.may_send(state, now, preferred, progress.asked_at)
        ):
            progress.asked_id, progress.asked_at = required_id, now
            append_entries.send_heartbeat(state, now, peer, progress)


def confirm(state: State) -> None:
    """Release the reads whose round was answered by a majority. Only responses to requests from
    `required_id` on count: earlier ones do not prove that this server still leads."""
    released = 0
    for read in state.reads:
        required_id = read.required_id
        if required_id is None or not _acknowledged(state, required_id):
            break
        released += 1
        state.reads_ready.append(ReadReady(read.ticket, read.index))
    if released:
        paced, last = state.pacing, state.reads[released - 1].required_id or 0
        paced.for_reads = pacing.prefer(state, paced.for_reads, lambda p: p.acknowledged_id >= last)
        del state.reads[:released]


def _acknowledged(state: State, required_id: int) -> bool:
    def agrees(name: str) -> bool:
        progress = state.progress.get(name)
        return name == state.name or (
            progress is not None and progress.acknowledged_id >= required_id
        )

    return quorum.has_majority(state.configuration, agrees)
