"""`Recorder`: turns changes of role, leader and health into events, in memory.

It has no task. The loop calls it when something has changed.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import trio

from raftd.node.core import Core
from raftd.node.events.file import MAX_EVENTS
from raftd.node.events.pauses import Pauses
from raftd.node.peers.peers import Peers
from raftd.raft import quorum
from raftd.raft.progress import Progress
from raftd.raft.state import Transfer
from raftd.reports import RecordedEvent

MAX_REPEATS = 10
"""The most events of one kind per term and day, so that a flapping link or disk cannot displace the
elections."""
_DAY_MS = 86_400_000
_TEXT_LENGTH = 200
_DEGRADED = {"no-progress", "slow"}


class Recorder:
    def __init__(self, core: Core, peers: Peers) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._timeout = core.settings.raft.election_timeout[0]
        self.events: deque[RecordedEvent] = deque(maxlen=MAX_EVENTS)
        self.on_event: Callable[[RecordedEvent], object] = bool
        self.elections = dict.fromkeys(("start", "transfer", "disk", "timeout"), 0)
        """The number of new leaders since startup, by the reason as seen from this node."""
        self.awaits_commit = False
        """Whether the current leader has not yet been seen to commit an entry of its term."""
        self._unplanned: deque[float] = deque(maxlen=MAX_EVENTS)
        # the last leader
        self._leader, self._term = "", 0
        self._is_lost = self._loss_is_recorded = False
        self._worked_at: float | None = None
        """When the current outage began. None once a leader has committed or has reappeared."""
        self._found_at = -math.inf
        self._worked_before_found: float | None = None
        """When the leader last reappeared, and the value of `_worked_at` until then."""
        # this node
        self._progress: Mapping[str, Progress] = {}
        self._transfer: Transfer | None = None
        self._reason = ("", "")
        """The reason and details of this node's last attempt at a transfer in this term."""
        self._is_stopping = False
        self._pauses = Pauses(core.scheduler, self._timeout)
        self._has_problem = False
        self._problem_since: float | None = None
        core.health.on_change = self._health_changed
        peers.clones.on_found = self._clone_found

    def unplanned_elections(self, seconds: float) -> int:
        """Return how many leaders were replaced because of a failure in the last `seconds`."""
        oldest = trio.current_time() - seconds
        return sum(time >= oldest for time in self._unplanned)

    # ---- the process

    def started(self, boot: str) -> None:
        """Record the start of the process. `boot` is the host's boot ID, or empty. Earlier events
        must already be in `events`."""
        self._pauses.watch()
        disk = self._core.disk
        before = next((each.boot for each in reversed(self.events) if each.kind == "started"), "")
        if disk.identity.starts == 1:
            reason = "first"
        elif disk.was_clean:
            reason = "clean"
        elif boot and before:
            reason = "killed" if boot == before else "host-reset"
        else:
            reason = "unclean"
        if boot != before or not self._repeats("started"):
            self._add("started", reason=reason, boot=boot)

    def stopping(self) -> None:
        self._is_stopping = True
        if not self._repeats("stopping"):
            self._add("stopping")

    def failed(self, text: str) -> None:
        if not self._repeats("failed"):
            self._add("failed", text=text)

    def _clone_found(self, name: str, address: str) -> None:
        if not self._repeats("clone"):
            self._add("clone", text=f"a copy of {name} at {address}")

    def repaired(self, text: str) -> None:
        """Record that corrupt files were replaced. The event has term 0, because it does not
        end the node's part in any term."""
        if not self._repeats("repaired", term=0):
            self._add("repaired", term=0, text=text)

    def trimmed(self, text: str) -> None:
        """Record that history is erased for lack of space. Like a repair, the event has term 0."""
        if not self._repeats("trimmed", term=0):
            self._add("trimmed", term=0, text=text)

    # ---- leaders

    def roles_changed(self) -> None:
        state = self._state
        if state.leader == state.name:
            self._transfer = state.transfer
        if state.transfer is not None:
            reason = self._core.raft.transfer_reason
            details = self._core.health.backoff.cause if reason in _DEGRADED else ""
            self._reason = self._why_ineligible() or (reason, details)
        is_same = (state.leader, state.current_term) == (self._leader, self._term)
        if is_same and self._is_lost:
            if self._loss_is_recorded:
                self._add("leader-found", leader=self._leader, duration_ms=self._outage_ms())
            self._found_at = trio.current_time()
            self._worked_before_found = self._worked_at
            self._is_lost, self._worked_at = False, None
        if is_same:
            return
        if self._leader and not self._is_lost:
            self._is_lost = True
            if self._leader == state.name:
                self._stepped_down()
            else:
                self._lost()
        if state.leader is not None:
            self._elected(state.leader)

    def progressed(self) -> None:
        """Record the new leader's first commit, which ends an outage. Call this after each change
        while `awaits_commit` is set."""
        if self._state.log.term(self._state.commit_index) == self._term and not self._is_lost:
            if self._worked_at is not None:
                self._add("committed", duration_ms=self._outage_ms())
            self.awaits_commit, self._worked_at = False, None

    def _lost(self) -> None:
        """Record that this node has lost its leader, which was another node."""
        state = self._state
        now = trio.current_time()
        # If there is a new leader, `last_leader_contact` already refers to the new one.
        contact = self._last_contact() if state.leader is None else -math.inf
        has_contact = contact > -math.inf
        if self._worked_at is None and has_contact:
            self._worked_at = contact
        self._loss_is_recorded = state.current_term > self._term or not self._repeats("leader-lost")
        if not self._loss_is_recorded:
            return
        peers = self._peers
        refusal = peers.refused.get(self._leader) or peers.refused_by.get(self._leader)
        if self._core.raft.transfer_term == self._term:
            reason = "transfer"
        elif refusal:
            reason = "refused"
        else:
            reason = ""
        self._add(
            "leader-lost",
            self._term,
            leader=self._leader,
            reason=reason,
            text=refusal or peers.trouble_with(self._leader) or "",
            duration_ms=_ms_since(contact) if has_contact else 0,
            paused_ms=self._pauses.longest_ms(contact if has_contact else now),
        )

    def _last_contact(self) -> float:
        """Return when the leader was last seen to work. A single burst of heartbeats does not
        count, because TCP delivers old ones after a network outage."""
        contact = self._state.last_leader_contact
        was_burst = contact - self._found_at < self._state.settings.heartbeat_interval
        if was_burst and self._worked_before_found is not None:
            return self._worked_before_found
        return contact

    def _stepped_down(self) -> None:
        state, now = self._state, trio.current_time()
        members = state.configuration
        heard = {name: each.last_contact for name, each in self._progress.items()}
        heard[state.name] = now

        def majority_since(time: float) -> bool:
            return quorum.has_majority(members, lambda name: heard.get(name, -math.inf) >= time)

        contact = max(filter(majority_since, heard.values()), default=now)
        paused_ms = self._pauses.longest_ms(contact)
        if self._worked_at is None:
            self._worked_at = min(contact, now - paused_ms / 1000)
        self._reason = self._why_stepped_down(has_quorum=now - contact < self._timeout)
        silent = [n for n, at in heard.items() if now - at >= self._timeout and members.is_voter(n)]
        reason, text = self._reason
        self._add(
            "stepped-down",
            self._term,
            reason=reason,
            text=text,
            silent=tuple(sorted(silent)),
            duration_ms=_ms_since(contact),
            paused_ms=paused_ms,
        )

    def _why_stepped_down(self, *, has_quorum: bool) -> tuple[str, str]:
        raft, transfer = self._core.raft, self._transfer
        is_replaced = self._state.current_term > self._term
        if transfer is not None and transfer.sent and is_replaced and has_quorum:
            raft.transfer_term = self._term  # a response has overtaken the RequestVote
        is_degraded = transfer is not None and self._reason[0] in _DEGRADED
        if is_degraded or (raft.transfer_term == self._term and self._reason[0]):
            return self._reason
        if not has_quorum:
            return "no-quorum", ""
        if transfer is not None and transfer.resign:
            return self._why_ineligible() or self._reason
        return self._why_ineligible() or ("newer-term" if is_replaced else "", "")

    def _elected(self, leader: str) -> None:
        state = self._state
        if not self._leader:
            reason = "start"
        elif self._reason[0].startswith("disk"):
            reason = "disk"
        elif not state.configuration.is_voter(state.name) and self._leader != state.name:
            # A learner is not asked for its vote, so it sees only a silence or an exit.
            heard = self._peers.heard.get(self._leader, -math.inf)
            is_silent = trio.current_time() - heard >= self._timeout
            reason = "timeout" if is_silent or state.leader_exited_at >= heard else "transfer"
        else:
            reason = "transfer" if self._core.raft.transfer_term == self._term else "timeout"
        self.elections[reason] += 1
        if reason in {"disk", "timeout"}:
            self._unplanned.append(trio.current_time())
        if not self._repeats("leader"):
            self._add("leader", leader=leader, previous=self._leader, previous_term=self._term)
        self._leader, self._term = leader, state.current_term
        self._is_lost, self.awaits_commit = False, True
        self._worked_before_found = None
        self._progress, self._reason = state.progress, ("", "")

    def _why_ineligible(self) -> tuple[str, str] | None:
        """Return the reason and details if this node is not eligible for leadership, or None."""
        health = self._core.health
        if health.problem is not None:
            return health.event or "disk-failed", health.problem
        if health.wrong_state is not None:
            return "wrong-state", health.wrong_state
        if self._is_stopping:
            return "stopped", ""
        if self._core.disk.standing.drained:
            return "drained", ""
        if self._state.is_removed or not self._state.configuration.is_voter(self._state.name):
            return "removed", ""
        return None

    def _outage_ms(self) -> int:
        return 0 if self._worked_at is None else _ms_since(self._worked_at)

    # ---- the disk

    def _health_changed(self) -> None:
        health = self._core.health
        if health.problem is None and self._problem_since is not None:
            self._add("disk-recovered", duration_ms=_ms_since(self._problem_since))
            self._problem_since = None
        elif health.problem and not self._has_problem and not self._repeats("disk-problem"):
            self._problem_since = health.save_began or trio.current_time()
            self._add(
                "disk-problem",
                reason=health.event or "disk-failed",
                text=str(self._core.disk.path),
                paused_ms=self._pauses.longest_ms(trio.current_time()),
            )
        self._has_problem = health.problem is not None

    # ---- events

    def _repeats(self, kind: str, term: int | None = None) -> bool:
        now_ms = self._core.wall_clock() * 1000
        if term is None:
            term = self._state.current_term
        alike = (each for each in self.events if each.kind == kind and each.term == term)
        return sum(abs(now_ms - each.time_ms) < _DAY_MS for each in alike) >= MAX_REPEATS

    def _add(self, kind: str, term: int | None = None, text: str = "", **fields: Any) -> None:
        text = text[:_TEXT_LENGTH].encode(errors="replace").decode()
        now_ms = int(self._core.wall_clock() * 1000)
        if term is None:
            term = self._state.current_term
        event = RecordedEvent(kind, now_ms, term, text=text, **fields)
        self.events.append(event)
        self.on_event(event)


def _ms_since(time: float) -> int:
    return round((trio.current_time() - time) * 1000)
