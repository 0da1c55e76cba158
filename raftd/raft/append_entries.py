"""AppendEntries: replication, heartbeats, commitment (paper 5.3, 5.4.2; thesis 6.2, 10.2)."""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import partial

from raftd.raft import overlap, pacing, promises, quorum
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType
from raftd.raft.messages import AppendEntriesRequest, AppendEntriesResponse
from raftd.raft.progress import SNAPSHOT, Progress
from raftd.raft.roles import become_follower
from raftd.raft.state import LEADER, Pacing, State
from raftd.raft.update import EntriesWanted

# ---- the leader


def start_leading(state: State, now: float) -> None:
    """Become leader (paper 5.2). Each leader commits "a blank no-op entry into the log at the start
    of its term" (section 8): before that, it does not know which entries are committed."""
    state.role = LEADER
    state.leader = state.name
    state.votes = {}
    term = state.current_term
    state.note(f"became leader in term {term}", "info", event="leader-changed", peer=state.name)
    state.progress = {peer: Progress(state.log.last_index + 1, now) for peer in state.peers}
    state.pacing = Pacing()
    state.promised_index = 0
    state.term_start_index = state.log.last_index + 1
    state.heartbeat_deadline = now + state.settings.heartbeat_interval
    state.quorum_deadline = now + state.settings.election_timeout[0]
    state.election_deadline = math.inf
    append(state, EntryType.NO_OP, (b"",))


def append(
    state: State,
    entry_type: EntryType,
    payloads: Iterable[bytes],
    configuration: Configuration | None = None,
) -> int:
    """Append entries to the leader's log (paper 5.3). Returns the index of the first one.

    `configuration` is what the payload of a CONFIGURATION entry contains.
    """
    first, term, encode = state.log.last_index + 1, state.current_term, state.encode
    state.append(
        *[
            Entry(index, term, entry_type, encode(index, term, entry_type, payload), configuration)
            for index, payload in enumerate(payloads, first)
        ]
    )
    return first


def send_entries(state: State, now: float, peer: str, progress: Progress) -> None:
    """Send a follower as many entries as flow control allows. If they are not in memory, ask for
    them to be read. If the log no longer has them, the follower gets the snapshot instead."""
    most = _max_in_flight(state, progress)
    while progress.next_index <= state.log.last_index and progress.has_room(most):
        prev_log_index = progress.next_index - 1
        prev_log_term = state.log.term(prev_log_index)
        if prev_log_term is None:
            progress.start_snapshot()
            return
        max_bytes = state.settings.max_append_bytes >> progress.halvings
        entries = state.log.slice(progress.next_index, max_bytes)
        if entries is None:
            progress.reading = True
            state.entries_wanted.append(EntriesWanted(peer, progress.next_index, max_bytes))
            return
        _send(state, now, peer, progress, prev_log_index, prev_log_term, entries)


def _max_in_flight(state: State, progress: Progress) -> int:
    """Return how many requests may be in flight. A few small entries get a higher limit, so that
    they do not wait for the round trip of earlier ones."""
    settings, log, saved = state.settings, state.log, progress.match_index
    is_few = log.last_index - saved <= overlap.SMALL_BATCH
    if is_few and log.bytes_above(saved) <= settings.max_append_bytes >> progress.halvings:
        return settings.max_in_flight + overlap.MAX_ROUNDS
    return settings.max_in_flight


def entries_read(state: State, now: float, peer: str, entries: tuple[Entry, ...]) -> None:
    """Send entries that were read from disk, or pause if they could not be read."""
    progress = state.progress.get(peer)
    if progress is None or not progress.reading:
        return
    progress.reading = False
    if not entries:
        progress.paused = True
        return
    prev_log_term = state.log.term(progress.next_index - 1)
    # If the last entry still has the same term, none was truncated meanwhile (Log Matching).
    valid = state.log.term(entries[-1].index) == entries[-1].term
    if valid and entries[0].index == progress.next_index and prev_log_term is not None:
        _send(state, now, peer, progress, progress.next_index - 1, prev_log_term, entries)


def send_heartbeats(state: State, now: float) -> None:
    """Paper 5.2: "periodic heartbeats (AppendEntries RPCs that carry no log entries)". They refer
    only to entries that the follower has acknowledged, so it can accept them immediately."""
    interval = state.settings.heartbeat_interval
    for peer, progress in state.progress.items():
        if now - progress.last_sent >= interval / 2:
            send_heartbeat(state, now, peer, progress)


def send_heartbeat(state: State, now: float, peer: str, progress: Progress) -> None:
    prev_log_index = progress.match_index
    progress.sent_commit = min(state.commit_index, prev_log_index)
    prev_log_term = state.log.term(prev_log_index)
    if prev_log_term is None:
        prev_log_index = prev_log_term = 0
    _send(state, now, peer, progress, prev_log_index, prev_log_term, ())


def _send(
    state: State,
    now: float,
    peer: str,
    progress: Progress,
    prev_log_index: int,
    prev_log_term: int,
    entries: tuple[Entry, ...],
) -> None:
    request = AppendEntriesRequest(
        state.current_term,
        prev_log_index,
        prev_log_term,
        state.commit_index,
        state.new_request_id(),
        entries,
        progress.promised if progress.promised > state.commit_index else 0,
    )
    if entries:
        progress.in_flight[request.request_id] = prev_log_index
        if prev_log_index == progress.match_index:
            progress.sure_id = request.request_id
        progress.next_index = entries[-1].index + 1
        progress.entries_sent = now
        progress.sent_commit = min(state.commit_index, entries[-1].index)
        state.detail(
            "sends %s entries %d to %d after %d of term %d",
            peer,
            entries[0].index,
            entries[-1].index,
            prev_log_index,
            prev_log_term,
        )
    progress.last_sent = now
    state.send(peer, request)


def handle_response(state: State, now: float, sender: str, response: AppendEntriesResponse) -> None:
    if response.term > state.current_term:
        state.detail("learns of term %d from %s", response.term, sender)
        become_follower(state, now, response.term, None)
        return
    progress = state.progress.get(sender)
    if response.term < state.current_term or progress is None:
        return
    progress.last_contact = now
    progress.answers = True
    progress.paused = False
    progress.acknowledged_id = max(progress.acknowledged_id, response.request_id)
    sent = progress.in_flight.pop(response.request_id, None)
    if response.success:
        _matched(state, sender, progress, response.match_index, carried=sent is not None)
        progress.reported_id = max(progress.reported_id, response.request_id)
        promises.take_report(progress, response.saved_index)
    elif sent is not None:
        _rejected(state, sender, progress, response, sent)


def _matched(
    state: State, peer: str, progress: Progress, match_index: int, *, carried: bool
) -> None:
    if match_index > state.log.last_index:
        state.note(
            f"ignored a response from {peer}: it acknowledges entry {match_index}, which does not"
            " exist",
            "warning",
        )
        return
    progress.matched(match_index)
    if carried:
        progress.accepted()


def _rejected(
    state: State, peer: str, progress: Progress, response: AppendEntriesResponse, sent: int
) -> None:
    """Paper 5.3: "the leader decrements next_index and retries", but it skips a whole term."""
    if sent <= progress.match_index:
        # Either the response is outdated, or the follower has lost what it had acknowledged.
        if response.request_id == progress.sure_id and progress.match_index > 0:
            if not progress.has_lost:
                state.note(
                    f"detected that {peer} has lost acknowledged entries, up to index {sent}",
                    "error",
                )
            progress.has_lost = progress.paused = True
        progress.probe(progress.match_index + 1)
        return
    agree = min(response.conflict_index, sent - 1)
    if agree >= state.log.base_index:
        agree = state.log.last_index_with_term_at_most(response.conflict_term, agree)
    state.detail("goes back from entry %d to %d for %s", sent, agree, peer)
    progress.probe(agree + 1)


def unanswered(state: State, peer: str, request_id: int) -> None:
    """Handle a request without a response: send again, from the oldest unanswered one on."""
    progress = state.progress.get(peer)
    if progress is None:
        return
    progress.answers = False
    if request_id not in progress.in_flight:
        return
    if progress.mode is SNAPSHOT:
        progress.in_flight.clear()
    else:
        progress.lost()
        progress.probe(min(progress.in_flight.values()) + 1)
    progress.paused = True
    state.detail("got no response from %s; pauses until the next heartbeat", peer)


def advance_commit_index(state: State) -> None:
    """Figure 2, leaders: "if there exists an N such that N > commit_index, a majority of
    match_index[i] >= N, and log[N].term == current_term: set commit_index = N" (5.4.2)."""
    index = quorum.committed(state.configuration, partial(_match_index, state))
    if index <= state.commit_index or state.log.term(index) != state.current_term:
        return
    state.commit_index = index
    paced = state.pacing
    paced.for_entries = pacing.prefer(state, paced.for_entries, lambda p: p.match_index >= index)
    state.detail("commits up to %d in term %d", index, state.current_term)


def _match_index(state: State, name: str) -> int:
    """Return the last index that a voter has saved. This applies to the leader too (10.2.1)."""
    if name == state.name:
        return state.persisted_index
    progress = state.progress.get(name)
    return progress.match_index if progress is not None else 0


def has_quorum(state: State, now: float) -> bool:
    """True if a majority of the voters responded within the last election timeout (thesis 6.2)."""
    oldest = now - state.settings.election_timeout[0]

    def recent(name: str) -> bool:
        progress = state.progress.get(name)
        return name == state.name or (progress is not None and progress.last_contact >= oldest)

    return state.role is LEADER and quorum.has_majority(state.configuration, recent)


# ---- the follower


def handle_request(state: State, now: float, sender: str, request: AppendEntriesRequest) -> None:
    if request.term < state.current_term:
        _refuse(state, sender, request)
        return
    if request.term == state.current_term and state.role is LEADER:
        state.note(
            f"rejected {sender}, which also claims to be the leader in term {request.term}",
            "warning",
        )
        _refuse(state, sender, request)
        return
    if request.term > state.current_term or sender != state.leader:
        become_follower(state, now, request.term, sender)
    state.last_leader_contact = now
    state.leader_commit = request.leader_commit
    state.reset_election_deadline(now)
    if _contradicts(state, sender, request.prev_log_index, request.prev_log_term):
        _refuse(state, sender, request)
        return
    if not _agrees(state, request):
        _conflict(state, sender, request)
        return
    if not _take(state, sender, request):
        _refuse(state, sender, request)
        return
    match_index = request.prev_log_index + len(request.entries)
    _follow_commit(state, min(request.leader_commit, match_index))
    if not request.entries:
        match_index = min(match_index, state.persisted_index)
    saved_index = 0
    if request.promise:
        promises.hear(state, request.term, request.promise)
        saved_index = promises.report(state)
    response = AppendEntriesResponse(
        state.current_term, True, request.request_id, match_index, saved_index=saved_index
    )
    state.respond(sender, response, match_index=match_index)


def _agrees(state: State, request: AppendEntriesRequest) -> bool:
    """The consistency check of paper 5.3. Committed entries agree with every later leader's."""
    if request.prev_log_index <= state.commit_index:
        return True
    return state.log.term(request.prev_log_index) == request.prev_log_term


def _take(state: State, sender: str, request: AppendEntriesRequest) -> bool:
    """Figure 2: "if an existing entry conflicts with a new one, delete the existing entry and all
    that follow it; append any new entries not already in the log". Returns False if a new entry
    contradicts a committed one."""
    for position, entry in enumerate(request.entries):
        if entry.index <= state.log.last_index:
            known = state.log.term(entry.index)
            if known == entry.term:
                continue
            if _contradicts(state, sender, entry.index, entry.term):
                return False
            if entry.index <= state.commit_index:
                continue  # compacted
            state.detail("drops entries %d to %d for %s", entry.index, state.log.last_index, sender)
            state.truncate_from(entry.index)
        state.append(*request.entries[position:])
        break
    return True


def _contradicts(state: State, sender: str, index: int, term: int) -> bool:
    """True if a different entry is committed here at `index`. Then this server or others have lost
    entries that they had acknowledged. Raft cannot tell which."""
    known = state.log.term(index) if 0 < index <= state.commit_index else None
    if known in {None, term}:
        return False
    if state.contradiction is None:
        state.contradiction = (
            f"entry {index} differs from {sender}, the leader (term {known} here, {term} there)"
        )
        state.note(f"rejected the entries of {sender}: {state.contradiction}", "error")
    return True


def _follow_commit(state: State, index: int) -> None:
    """Figure 2: "set commit_index = min(leader_commit, index of last new entry)"."""
    if index > state.commit_index:
        state.commit_index = index
        state.detail("learns that entry %d is committed in term %d", index, state.current_term)


def _conflict(state: State, sender: str, request: AppendEntriesRequest) -> None:
    """Tell the leader where the logs may still agree (end of paper 5.3)."""
    below = request.prev_log_index - 1
    index = state.log.last_index_with_term_at_most(request.prev_log_term, below)
    state.detail(
        "has no entry %d of term %d; %s may try %d",
        request.prev_log_index,
        request.prev_log_term,
        sender,
        index,
    )
    response = AppendEntriesResponse(
        state.current_term,
        False,
        request.request_id,
        conflict_index=index,
        conflict_term=state.log.term(index) or 0,
    )
    state.respond(sender, response)


def _refuse(state: State, sender: str, request: AppendEntriesRequest) -> None:
    state.detail("refuses entries from %s in term %d", sender, request.term)
    response = AppendEntriesResponse(state.current_term, False, request.request_id)
    state.respond(sender, response)
