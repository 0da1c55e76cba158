"""`Tenure`: this host's lease, and until when the set may run here.

Other hosts can get the lock at `until`. While this host has the lock, that moment moves on. No call
and no pause of the agent lasts beyond the moment to stop or to kill the set.

With a fence, the keeper knows `until` too, and has the host reset unless `stopped` comes in time.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftctl.elect.files import Files, Memory
from raftctl.elect.host import WATCHDOG_S, Host
from raftctl.elect.queue import TIMEOUT_S, Place, Queue
from raftctl.margins import Margins
from raftd.errors import CallFailed, LeaseLost

STEP_S = 0.25
"""The longest pause of a holder."""


class Tenure:
    """`wanted` are the times for new leases. One that is resumed keeps its own. Only the methods
    of this class change its attributes."""

    def __init__(self, wanted: Margins, queue: Queue, host: Host, files: Files) -> None:
        self._wanted = wanted
        self._queue = queue
        self._host = host
        self._files = files
        self._memory = files.recall() or Memory(0, None, wanted)
        self.lease, until, self.margins = self._memory
        """The lease is 0 if there is none to resume or to revoke."""
        self.until = math.inf if until is None else until
        """Infinite while the set certainly does not run here."""
        self.place: Place | None = None
        self.has_lock = False
        self.was_broken = False
        """The last lease that was lost still had time left: somebody has ended it."""
        self.hold = files.hold()
        """The lease of a hold on this host. Meanwhile `until` does not count."""
        self.is_fenced = files.is_fenced()
        self._is_ready = False
        """systemd has been told that the agent has started."""
        self._resumes = until is not None or self.margins == wanted
        self._permits = files.permits()
        queue.patience = self._patience

    # ---- the lease

    def join(self, state: str) -> Place:
        """Get a place in the queue, unless there is one. Raises CallFailed."""
        if self.place is None and self.lease and self._resumes:
            try:
                self.place = self._queue.join(state, self.lease, self.margins)
            except LeaseLost:
                self._resumes = False
                if self.may_run:
                    self.end_in(0)
                raise
        if self.place is None:
            if self.lease:  # a new leader gives it its full time again, and all would wait for it
                self._queue.revoke(self.lease)
            self.lease, self.margins = 0, self._wanted
            self.place = self._queue.join(state, None, self.margins)
            self.lease = self.place.lease
            self._remember()
        return self.place

    def renew(self) -> str | None:
        """Move `until` on. If the lease is lost, or soon will be, this returns the reason."""
        if self.place is None:
            return None
        until = self.place.until
        try:
            self.place.check()
            self.has_lock = self.has_lock or self.place.acquire(0)
        except LeaseLost as lost:
            self.was_broken = self.place.until <= self._host.now() < self.until
            if self.may_run:  # if the lock was taken away, somebody else may get it soon
                self.end_in(0)
            return lost.reason
        if self.has_lock and self.may_run:
            self.until = until
            self._remember()
        return None

    def release(self) -> None:
        """The set has stopped, or a hold keeps the lock. If there is no quorum, the next `join`
        revokes the lease."""
        self.feed()
        if self.place is not None:
            self.place.give_back()
        elif self.lease:
            with suppress(CallFailed):
                self._queue.revoke(self.lease)
        self.place, self.has_lock, self._resumes = None, False, False

    # ---- the set

    @property
    def may_run(self) -> bool:
        return self.until < math.inf

    def permit(self) -> None:
        """Let the set's units start. This host has all their locks, or a hold."""
        assert self.place is not None
        self.until, self._permits = self.place.until, True
        self._remember(now=True)

    def arm(self) -> bool:
        """Begin to fence, if the lease has the margins for that and a keeper works. Returns whether
        the set is fenced. The file comes first: a keeper that ends looks for it afterwards."""
        place, files = self.place, self._files
        is_possible = self.margins.fences and self.has_lock and not self.hold
        if is_possible and place is not None and not self.is_fenced and files.has_keeper():
            until = place.until
            if self._has_time(until):
                is_saved = self._save_fence(until)
                self.is_fenced = is_saved and files.has_keeper() and self._has_time(until)
                if not self.is_fenced:
                    self._save_fence(None)
        return self.is_fenced

    def _has_time(self, until: float) -> bool:
        return self._host.now() < until - self.margins.term_s

    def forbid(self) -> None:
        self._permits = False
        self._remember(now=True)

    def end_in(self, seconds: float) -> None:
        """The set may run without the lock. Its stop must begin in so many seconds."""
        self.until = min(self.until, self._host.now() + seconds + self.margins.term_s)

    def stopped(self) -> None:
        self.until = math.inf
        self.forbid()

    def _remember(self, *, now: bool = False) -> None:
        memory = Memory(self.lease, self.until if self.may_run else None, self.margins)
        if now or memory != self._memory:
            self._memory = memory
            if self.is_fenced:
                self.is_fenced = self.may_run and not self.hold
                self._save_fence(self.until if self.is_fenced else None)
            try:
                self._files.remember(memory, permits=self._permits)
            except OSError as error:
                self._host.tell(f"cannot write in /run/raftd-elect: {error.strerror}")

    def _save_fence(self, until: float | None) -> bool:
        try:
            self._files.save_fence(until)
        except OSError as error:
            self._host.tell(f"cannot write in /run/raftd-elect: {error.strerror}")
            return False
        return True

    # ---- holds

    def save_hold(self, lease: int | None) -> None:
        """Begin a hold with this lease, or end the hold. Raises OSError."""
        if lease != self.hold or lease != self._files.hold():
            self.hold = lease or self.hold  # so the disk may take its time
            self._remember(now=True)
            self.feed()
            self._files.save_hold(lease)
            self.hold = lease

    def inherit(self) -> None:
        """End a hold whose locks pass to this host's own lease. Raises OSError."""
        self.has_lock = True
        self.permit()
        self.save_hold(None)
        self.arm()

    # ---- time

    @property
    def must_stop(self) -> bool:
        return self._left(self.margins.term_s) <= 0

    @property
    def must_kill(self) -> bool:
        return self._left(self.margins.kill_s) <= 0

    def pause(self) -> None:
        self.feed()
        self._host.pause(self.within(min(STEP_S, self.margins.tick_s)))

    def within(self, seconds: float) -> float:
        """So long, or less if the agent must act before."""
        ahead = [self._left(self.margins.term_s), self._left(self.margins.kill_s)]
        return min(seconds, self._watchdog_s / 3, *(each for each in ahead if each > 0))

    def become_ready(self) -> None:
        self._is_ready = True
        self.feed()

    def feed(self) -> None:
        if self._is_ready:
            self._host.feed(self._watchdog_s)

    @property
    def _watchdog_s(self) -> float:
        """If the agent freezes, the next one must still have time to kill the set."""
        return WATCHDOG_S * (self.margins.tick_s if self.may_run and not self.hold else 1)

    def _left(self, margin_s: float) -> float:
        return math.inf if self.hold else self.until - margin_s - self._host.now()

    def _patience(self) -> float:
        self.feed()
        least = self.margins.tick_s / 2
        return least if self.must_kill else max(least, self.within(TIMEOUT_S))
