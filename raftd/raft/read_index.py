"""ReadIndex: linearizable reads without a log entry (thesis 6.4).

A follower that asks can be its read's witness: it was in the leader's term after the read began,
which is all that its answer to a heartbeat would show. With three voters, that is a majority.
"""

from __future__ import annotations

import msgspec

from raftd.raft import append_entries, overlap, pacing, promises, quorum
from raftd.raft.progress import Progress
from raftd.raft.state import NO_ROUND, PendingRead, State
from raftd.raft.update import ReadReady


class Witness(msgspec.Struct, frozen=True, gc=False):
    """A follower's term and report (promises.py), from after its reads had begun."""

    name: str
    term: int
    saved_index: int


def ask(state: State, ticket: int, witness: Witness | None, needs_index: bool) -> None:
    """Save the commit index as the read index (thesis 6.4). It is reliable only after this term's
    no-op is committed, so the read waits at least until that entry is applied."""
    read = PendingRead(ticket, max(state.commit_index, state.term_start_index))
    if needs_index:
        read.promised = state.promised_index
    if witness is not None and _counts(state, witness):
        read.witness = witness.name
        promises.take_report(state.progress[witness.name], witness.saved_index)
    state.reads.append(read)


def _counts(state: State, witness: Witness) -> bool:
    return witness.term == state.current_term and witness.name in state.progress


def send_round(state: State, now: float) -> None:
    """Thesis 6.4: "issues a new round of heartbeats and waits for their acknowledgments from a
    majority". A round serves all reads that arrived before it."""
    if not state.reads:
        return
    rounds = {read.required_id for read in state.reads} - {NO_ROUND}
    if state.reads[-1].required_id == NO_ROUND and len(rounds) < overlap.MAX_ROUNDS:
        rounds.add(state.next_request_id)
        for read in state.reads:
            read.required_id = min(read.required_id, state.next_request_id)
    required_id = max(rounds)
    preferred = state.pacing.for_reads
    for peer, progress in state.progress.items():
        if progress.asked_id < required_id and (
            peer in preferred or pacing.may_send(state, now, preferred, progress.asked_at)
        ):
            progress.asked_id, progress.asked_at = required_id, now
            append_entries.send_heartbeat(state, now, peer, progress)


def confirm(state: State) -> None:
    """Release the reads that a majority has confirmed. Only responses to requests from
    `required_id` on count: earlier ones do not prove that this server still leads."""
    waiting, answered = [], None
    for read in state.reads:
        index = _final_index(state, read) if _acknowledged(state, read) else None
        if index is None:
            waiting.append(read)
            continue
        state.reads_ready.append(ReadReady(read.ticket, index))
        if read.required_id != NO_ROUND:
            answered = read
    state.reads = waiting
    if answered is not None:
        _prefer_those_of(state, answered)


def _prefer_those_of(state: State, read: PendingRead) -> None:
    witness = state.progress.get(read.witness)

    def has_answered(progress: Progress) -> bool:
        return progress is witness or progress.acknowledged_id >= read.required_id

    state.pacing.for_reads = pacing.prefer(state, state.pacing.for_reads, has_answered)


def _final_index(state: State, read: PendingRead) -> int | None:
    """Return the read index, including what followers have committed by promises. Return None if
    that is not known yet."""
    if read.promised <= read.index:
        return read.index
    if not promises.is_accounted_for(state, read):
        return None
    return max(read.index, min(read.promised, promises.committed(state)))


def _acknowledged(state: State, read: PendingRead) -> bool:
    def agrees(name: str) -> bool:
        if name in (state.name, read.witness):
            return True
        progress = state.progress.get(name)
        return progress is not None and progress.acknowledged_id >= read.required_id

    return quorum.has_majority(state.configuration, agrees)
