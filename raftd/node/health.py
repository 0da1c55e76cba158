"""Tracks what keeps this node from working: a disk that accepts no writes, or a diverged state.

An unhealthy node does not campaign, and resigns if it is the leader. If its disk is only stalled,
raftd.node.admin.degradation decides whether it resigns. A node that is drained or backing off
becomes the leader only as a last resort.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable
from pathlib import Path

import trio

from raftd.journal import events
from raftd.node.algorithm import Algorithm
from raftd.node.backoff import Backoff
from raftd.raft.state import LEADER
from raftd.state_machine.state_hash import Diverged
from raftd.storage.damage import Damage
from raftd.storage.disk import Disk

QUICK = 0.02
"""Seconds in which a healthy disk finishes a write."""
SLOW = 0.1
SLOW_SAVES, OF_SAVES = 5, 20
"""A disk is slow if SLOW_SAVES of its last OF_SAVES saves took at least SLOW seconds."""
TYPICAL_OF, TYPICAL_WINDOW_S = 5, 30.0
STALLED = "disk stalled: a write has not completed"

log = logging.getLogger("raftd.node")


class Health:
    """The health of this node's disk and state. A write that has not completed after `stall_limit`
    seconds counts as a problem."""

    def __init__(self, raft: Algorithm, disk: Disk, priority: int, stall_limit: float) -> None:
        self._raft = raft
        self._disk = disk
        self.priority = priority
        self.stall_limit = stall_limit
        self.save_began: float | None = None
        """When the current save began, in trio's seconds."""
        self.identity_save_began = math.inf
        """When the current save of a peer's identity began. Until that save ends, the log may
        receive nothing to save."""
        self.log_problem: str | None = None
        """Why the log cannot be written."""
        self.state_problem: str | None = None
        """Why the state machine cannot be written."""
        self.wrong_state: str | None = None
        """Why this node's state cannot be trusted. While it is set, the node applies nothing and
        serves no clients."""
        self.is_unconfirmed = False
        """Whether the node has had corrupt files, and the other members have not confirmed its
        state since (raftd.node.integrity). As the leader, it could pass a wrong value on."""
        self.disputed_by: list[str] = []
        """The members whose tables differ from the unconfirmed state, if no majority decides."""
        self.copied_to: set[str] = set()
        """The members that were sent the unconfirmed state, and therefore cannot confirm it."""
        self.data_lost = False
        """Whether data files were deleted. The node still serves, but may be unable to send older
        entries to a follower."""
        self.damage: dict[Path, Damage] = {}
        """The known corruption in the log and the snapshot, by file (raftd.node.integrity)."""
        self.unrepaired: str | None = None
        """Why the last attempt to repair `damage` has failed."""
        self._log_event = self._state_event = ""
        self._saves: deque[tuple[float, float]] = deque(maxlen=OF_SAVES)
        self.backoff = Backoff(raft, stall_limit)
        self.write_late_at = -math.inf
        """When a write through this node was last found to have timed out or to be overdue."""
        self.writes_late_since = math.inf
        """When a late write was first found after the last successful write."""
        self.on_change: Callable[[], object] = bool

    def save_ended(self) -> None:
        if self.save_began is not None:
            self._saves.append((self.save_began, trio.current_time()))
        self.save_began = None

    def slow_saves(self, window: float) -> list[float]:
        """Return the durations of the slow saves in the last `window` seconds, or an empty list if
        they were isolated outliers."""
        slow = [each for each in self._save_times(window) if each >= SLOW]
        return slow if len(slow) >= SLOW_SAVES or sum(slow) > self.stall_limit else []

    def _save_times(self, window: float) -> list[float]:
        since = trio.current_time() - window
        return [end - began for began, end in self._saves if end > since]

    def saves_within(self, window: float) -> int:
        return len(self._save_times(window))

    @property
    def typical_save_s(self) -> float:
        """The median time of the last few saves. Saves that are too old count as 0."""
        times = self._save_times(TYPICAL_WINDOW_S)
        return sorted(([0.0] * TYPICAL_OF + times)[-TYPICAL_OF:])[TYPICAL_OF // 2]

    @property
    def expected_save_s(self) -> float:
        """The time that the leader assumes for this node as its successor. An erratic disk must not
        pass for a quick one because its last few saves happened to be quick."""
        times = sorted([0.0] * SLOW_SAVES + self._save_times(TYPICAL_WINDOW_S))
        return max(self.typical_save_s, times[-SLOW_SAVES])

    @property
    def last_save_s(self) -> float:
        """The time of the last save, or of the current one if that has already taken longer."""
        began, end = self._saves[-1] if self._saves else (0.0, 0.0)
        now = trio.current_time()
        return max(end - began, now - (now if self.save_began is None else self.save_began))

    def write_is_late(self, now: float) -> None:
        self.write_late_at, self.writes_late_since = now, min(now, self.writes_late_since)

    @property
    def event(self) -> str:
        """The journal's event name for `problem`."""
        return self._log_event if self.log_problem else self._state_event

    @property
    def problem(self) -> str | None:
        """Why the disk accepts no writes; `None` if it does."""
        return self.log_problem or self.state_problem

    @property
    def rank(self) -> int:
        """This node's effective leadership priority: 0 while it should not be the leader."""
        is_last_resort = self._disk.standing.drained or self.backoff.is_active or self.lacks_data
        return 0 if is_last_resort else self.priority

    @property
    def lacks_data(self) -> bool:
        """Whether this node may be unable to send older entries or a right snapshot."""
        return self.data_lost or self.unrepaired is not None or self.is_unconfirmed

    @property
    def may_copy_state(self) -> bool:
        """Whether the state may take the place of the log, or become a follower's or a backup."""
        return self.wrong_state is None and not self.disputed_by

    @property
    def is_quick(self) -> bool:
        """Whether no save has been under way for a noticeable time."""
        return self.save_began is None or trio.current_time() - self.save_began < QUICK

    @property
    def is_stalled(self) -> bool:
        """Whether a save has been under way for too long."""
        began = self.save_began
        return began is not None and trio.current_time() - began > self.stall_limit

    @property
    def is_identity_stalled(self) -> bool:
        return trio.current_time() - self.identity_save_began > self.stall_limit

    def set_log_problem(self, problem: str | None, event: str = "disk-recovered") -> None:
        if problem != self.log_problem:
            self.log_problem, self._log_event = problem, event
            if problem is not None:
                log.warning("%s", problem, extra=events.fields(event))
            else:
                log.info("the disk accepts writes again", extra=events.fields(event))
            self.update()

    def set_state_problem(self, problem: str | None, event: str = "") -> None:
        if problem != self.state_problem:
            self.state_problem, self._state_event = problem, event
            if problem is not None:
                log.warning("%s", problem, extra=events.fields(event))
            else:
                log.info("the state can be written again", extra=events.fields("disk-recovered"))
            self.update()

    def set_data_lost(self, *, is_lost: bool) -> None:
        if is_lost != self.data_lost:
            self.data_lost = is_lost
            self.update()

    def set_unrepaired(self, reason: str | None) -> None:
        if reason != self.unrepaired:
            self.unrepaired = reason
            self.update()

    def doubt_state(self, disputed_by: list[str]) -> None:
        self.is_unconfirmed = True
        self.disputed_by = disputed_by
        self.update()

    def end_doubt(self) -> None:
        self.is_unconfirmed = False
        self.disputed_by = []
        self.copied_to.clear()
        self.update()

    def diverged(self, error: Diverged) -> None:
        self.distrust_state(f"{error}; run `raftctl reseed` to copy the leader's state")

    def distrust_state(self, reason: str) -> None:
        if self.wrong_state is None:
            self.wrong_state = reason
            log.critical("this node rejects reads and writes: %s", reason)
            self.update()

    def trust_state(self) -> None:
        """Resume normal operation after the diverged state has been replaced."""
        self.wrong_state = None
        self.end_doubt()

    def update(self) -> None:
        """Tell the algorithm whether this node is eligible for leadership."""
        may_stay = self._log_event == "disk-slow" and self._raft.state.role is LEADER
        can_save = self.log_problem is None or may_stay
        self._raft.set_may_lead(
            can_save and self.state_problem is None and self.wrong_state is None
        )
        self._raft.set_reluctant(self.rank == 0)
        self.on_change()
