"""`Tenure`: this host's lease, and the deadline until which the set may run here.

Other hosts can get the lock at `until`. While this host has the lock, that deadline advances. No
call and no pause of the agent lasts beyond the time to stop or to kill the set. With a fence, the
watchdog daemon also knows `until`, and lets the host be reset unless `stopped` is called in time.

tenure_states.py has the states and their transitions. This module performs the IO for them.
The set gets SIGTERM `margins.term_s` before `until`, and SIGKILL `margins.kill_s` before it. A hold
is the record of maintenance mode, in which no deadline applies. A set of addresses is suspended at
its deadline instead of being stopped: see suspension.py.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from raftd.errors import EXPIRED, CallFailed, LeaseLost
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import TIMEOUT_S, Queue
from raftd.ha.agent.tenure_states import Claim, Enforcer, Position, Run, TenureEvent, after, allows
from raftd.ha.base.background import Task
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.local.host import WATCHDOG_S, Host
from raftd.ha.local.settings import Settings

STEP_S = 0.25
"""The longest pause of a holder."""
UNKNOWN_HOLD = -1
"""Stands for the lease of a hold whose file is unreadable. `MaintenanceMode` asks the cluster."""
_MIN_WATCHDOG_S = 2.0
"""A shorter timeout near the kill time would let systemd kill an agent that is merely busy."""


class Loss(NamedTuple):
    """Why a lease is lost, or soon will be."""

    reason: str
    was_broken: bool
    """The lease still had time left, so it was revoked and did not expire."""


class Tenure:
    """Keeps the lease, the start guard and the fence consistent with each other.

    Only `_apply` changes `position`. The other attributes are the data of its states. The
    constructor raises Failure if the state that the previous process has left is unknown."""

    def __init__(self, settings: Settings, queue: Queue, host: Host, files: Files) -> None:
        self._settings = settings
        self.wanted = settings.margins
        """The margins of the next new lease, which depend on the settings and the set's units."""
        self._queue = queue
        self._host = host
        self._files = files
        saved_lease = files.load_lease() or SavedLease(0, None, settings.margins)
        self._saved = saved_lease
        """What was last saved in /run, so that an unchanged deadline is not written again."""
        self.position = _recovered(saved_lease, files)
        self.lease = saved_lease.lease
        """The lease's ID, or 0 in NO_LEASE."""
        self.margins = saved_lease.margins
        """A resumed lease keeps its margins, even if the settings have changed."""
        self.place: QueuePlace | None = None
        """The place in the queue. It is set exactly in QUEUED and LOCKED."""
        self.until = math.inf if saved_lease.until is None else saved_lease.until
        """The time by `Host.now` at which nothing of the set may be left. Infinite in STOPPED."""
        self.hold = _recovered_hold(queue.unit, host, files)
        """The lease of a hold on this host. It is set while the enforcer is NOBODY."""
        self._removal: Task[None] | None = None
        """The last attempt to remove the file of an abandoned hold."""
        self._removal_error = ""
        self.token = 0
        """The lock's token, which a reloading holder passes to its successor. The node needs a
        write to confirm a resumed lock, and the successor must not depend on that."""
        self.is_stopping = False
        """This process has closed the guard to stop or kill the set, and the stop is incomplete."""
        self._is_ready = False
        """systemd has been told that the agent has started."""
        if self.hold:
            self._apply(TenureEvent.HOLD_BEGUN)
        self.update_members([unit.name for unit in files.initial_members()])

    @property
    def has_lock(self) -> bool:
        return self.position.claim is Claim.LOCKED

    @property
    def may_be_running(self) -> bool:
        """Whether the set can have processes here. That does not mean that it is allowed to."""
        return self.position.run is not Run.STOPPED

    @property
    def is_fenced(self) -> bool:
        return self.position.enforcer is Enforcer.WATCHDOG

    @property
    def is_suspended(self) -> bool:
        return self.position.run is Run.SUSPENDED

    @property
    def _outlasts_deadline(self) -> bool:
        """Whether the session is kept beyond the deadline, because the set can resume."""
        check = self._settings.check
        if not self.margins.stops_immediately or (check is not None and check.exclusive):
            return False
        if self.place is None or not self.place.is_direct:
            return False
        return self.is_suspended or allows(self.position, TenureEvent.SUSPENDED)

    def _apply(self, change: TenureEvent) -> None:
        """Move to the next position, and remove the fence's file if fencing ends."""
        old = self.position
        was_fenced = self.is_fenced
        self.position = after(old, change)
        if (
            self.place is not None
            and old.run is Run.SUSPENDED
            and self.position.run is Run.FORBIDDEN
        ):
            self.place.abandon(self._lapse)  # A later renewal must not restore the addresses.
        self._update_reserve()
        if self.position.run is not Run.FORBIDDEN:
            self.is_stopping = False
        elif change is TenureEvent.FORBIDDEN:
            self.is_stopping = True
        if was_fenced and not self.is_fenced:
            self._save_fence(None)
        if self.position != old:
            claim, run, enforcer = (state.name for state in self.position)
            self._host.debug(f"lease {claim}, set {run}, enforcer {enforcer} ({change.name})")

    # ---- the lease

    def update_members(self, units: Collection[str]) -> None:
        """Adapt the margins to the set's units. A set of addresses that gains a service keeps its
        lease, but must begin to stop earlier."""
        self.wanted = self._settings.margins_for(units)
        self.margins = self.margins._replace(only_addresses=self.wanted.only_addresses)
        self._update_reserve()

    def _update_reserve(self) -> None:
        """Tell the session how long before its deadline it counts as lost."""
        if self.place is not None:
            self.place.set_reserve(-math.inf if self._outlasts_deadline else self.margins.term_s)

    def join(self, state: str) -> QueuePlace:
        """Get a place in the queue, unless there is one. Raises CallFailed."""
        if self.position.claim is Claim.INHERITED:
            if self.may_be_running or self.margins == self.wanted:
                self._resume(state)
            else:
                self._apply(TenureEvent.RELEASED)
        if self.position.claim is Claim.ABANDONED:
            # Otherwise all hosts might have to wait until the lease expires.
            self._queue.revoke(self.lease)
            self.lease = 0
            self._apply(TenureEvent.REVOKED)
        if self.position.claim is Claim.NO_LEASE:
            self.place = self._queue.join(state, None, self.wanted)
            self.margins = self.wanted
            self.lease = self.place.lease
            self._apply(TenureEvent.JOINED)
            self._save()
        assert self.place is not None
        return self.place

    def _resume(self, state: str) -> None:
        """Continue with the lease of the previous process. Raises CallFailed."""
        try:
            self.place = self._queue.join(state, self.lease, self.margins)
        except LeaseLost:
            self._apply(TenureEvent.RELEASED)
            if self.may_be_running:
                self.mark_unconfirmed()
            raise
        if self.position.is_guard_open and not self.hold:
            self.place.extend_deadline(self.until)  # it may include the grace period of a reload
            self.place.inherit(self.token)
        self._apply(TenureEvent.JOINED)

    def renew(self) -> Loss | None:
        """Advance the deadline. Return a Loss if the lease is lost, or soon will be. If the set
        `is_suspended` afterwards, the loss is not final yet."""
        self._retry_removal()
        if self.place is None:
            return None
        try:
            until = self.place.confirm()
            if not self.has_lock and self.place.wait_for_lock(0):
                self._apply(TenureEvent.GRANTED)
            else:
                self._suspend_if_due()
        except LeaseLost as lost:
            # The lease expired or was revoked before the deadline of its last renewal.
            has_ended_early = self.place.until <= self._host.now() < self.until
            was_broken = has_ended_early and lost.reason != EXPIRED
            if self.may_be_running:  # if the lock was taken away, another host may get it soon
                self.mark_unconfirmed()
            return Loss(lost.reason, was_broken)
        self._publish(until)
        return Loss(self._lapse, was_broken=False) if self.is_suspended else None

    @property
    def _lapse(self) -> str:
        return f"raftd could not keep it alive for {self.margins.ttl_s - self.margins.term_s:.3g} s"

    def _suspend_if_due(self) -> None:
        """Suspend a set of addresses whose deadline has passed. Call this after reading a renewal
        and before publishing it, because this process may have been frozen until now."""
        if self.must_stop and self._outlasts_deadline and not self.is_suspended:
            self.until = min(self.until, self._host.now())  # The address processes follow this.
            self._apply(TenureEvent.SUSPENDED)
            self._save()

    @property
    def is_renewed(self) -> bool:
        """Whether the session has a deadline that the set could use, even if it is suspended."""
        return self.place is not None and self._has_time(self.place.until)

    def resume(self, until: float) -> None:
        """End a suspension. The node must have confirmed all locks of the set until `until`."""
        assert self.place is not None
        self.place.extend_deadline(until)
        self.until = until
        self._apply(TenureEvent.RESUMED)
        self._save()

    def _publish(self, until: float) -> None:
        """Adopt and save a new deadline, if this host has the lock and the set may be running."""
        if self.has_lock and self.may_be_running and not self.is_suspended:
            self.until = until
            self._apply(TenureEvent.RENEWED)
            if self._lease_to_save != self._saved:
                self._save()

    def keep_alive(self) -> float:
        """Publish a new deadline and feed the watchdog while the agent waits for something else.
        Return the seconds until that is due again. The next `renew` reports a lost lease."""
        self.feed()
        if self.place is not None:
            with suppress(LeaseLost):
                until = self.place.confirm()
                self._suspend_if_due()
                self._publish(until)
        return min(STEP_S, self.margins.tick_s / 2)

    def prepare_successor(self) -> bool:
        """Give the next process in this service time for its start, during which nothing renews the
        lease. Return False if that is not possible now."""
        if self.place is not None and self.place.is_direct:
            try:
                self._queue.extend(self.place)
            except CallFailed:
                return False
        if self.renew() is not None or not self.is_fresh:
            return False
        if self.position.claim is not Claim.INHERITED:
            self.token = 0 if self.place is None else self.place.token
        self._host.feed(self._watchdog_s, now=True)
        return True

    def inherit_token(self, token: int) -> None:
        self.token = token

    def release(self) -> None:
        """Give up the lease, after the set has stopped or while a hold keeps the lock. Without a
        quorum, the next `join` revokes the lease."""
        self.feed()
        if self.place is not None:
            self.place.release()
        elif self.lease:
            with suppress(CallFailed):
                self._queue.revoke(self.lease)
        self.place = None
        self._apply(TenureEvent.RELEASED)

    # ---- the set

    def open_guard(self) -> None:
        """Save the permit, without which the start guard keeps systemd from starting the set.

        The caller must have the locks of all units, or the set must be in maintenance mode."""
        assert self.place is not None
        self.until = self.place.until
        self._apply(TenureEvent.PERMITTED)
        self._save()

    def arm(self) -> bool:
        """Start fencing, if the lease has the margins for it and the watchdog daemon works. Return
        whether the set is fenced."""
        is_possible = self.margins.fences and allows(self.position, TenureEvent.ARMED)
        if is_possible and self.place is not None and self._files.has_watchdog_daemon():
            self._arm_until(self.place.until)
        return self.is_fenced

    def _arm_until(self, until: float) -> None:
        if not self._has_time(until):
            return
        is_saved = self._save_fence(until)
        # A watchdog daemon announces its exit before it looks for this file. Checking again after
        # the write ensures that the daemon sees the file, or that the agent sees the exit.
        if is_saved and self._files.has_watchdog_daemon() and self._has_time(until):
            self._apply(TenureEvent.ARMED)
        else:
            self._save_fence(None)

    def _has_time(self, until: float) -> bool:
        return self._host.now() < until - self.margins.term_s

    def mark_unconfirmed(self, delay_s: float = 0.0) -> None:
        """Record that the set may be running without the lock. Unless a renewal confirms the lock,
        the stop must begin in `delay_s` seconds."""
        self.until = min(self.until, self._host.now() + delay_s + self.margins.term_s)
        self._apply(TenureEvent.UNCONFIRMED)

    def close_guard(self) -> None:
        """Close the start guard."""
        self._apply(TenureEvent.FORBIDDEN)
        self._save()

    def stopped(self) -> None:
        """Record that nothing of the set is left on this host."""
        self.until = math.inf
        self._apply(TenureEvent.STOPPED)
        self._save()

    @property
    def _lease_to_save(self) -> SavedLease:
        return SavedLease(self.lease, self.until if self.may_be_running else None, self.margins)

    def _save(self) -> None:
        """Write the state for the watchdog daemon, the start guard and the next process."""
        self._saved = self._lease_to_save
        if self.is_fenced and self.may_be_running:
            self._save_fence(self.until)
        try:
            self._files.save_lease(self._saved, permits=self.position.is_guard_open)
        except OSError as error:
            self._host.report_status(f"cannot write to /run/raftd-elect: {error.strerror}")

    def _save_fence(self, until: float | None) -> bool:
        try:
            self._files.save_fence(until)
        except OSError as error:
            self._host.report_status(f"cannot write to /run/raftd-elect: {error.strerror}")
            return False
        return True

    # ---- holds

    def save_hold(self, lease: int | None) -> None:
        """Begin a hold with this lease, or end the hold. Raises OSError."""
        if lease:  # the deadline is suspended first, so that the disk may take its time
            self._removal = None
            self._removal_error = ""
            self._set_hold(lease)
        self._host.etc.call(lambda: self._files.save_hold(lease), self.pause)
        self._set_hold(lease)

    def abandon_hold(self) -> None:
        """End a hold without inheriting its locks. The set's stop does not wait for the disk."""
        self.mark_unconfirmed()
        if self.hold:
            self._remove_hold_file()
            self._set_hold(None)

    def _remove_hold_file(self) -> None:
        self._removal = self._host.etc.start(lambda: self._files.save_hold(None))

    def _retry_removal(self) -> None:
        """Retry a failed removal of the hold's file, which would suspend the next agent's
        deadline."""
        if self._removal is None or self._removal.error is None:
            return
        error = str(self._removal.error)
        if error != self._removal_error:
            self._removal_error = error
            self._host.log(f"<4>cannot save the end of maintenance mode, retrying: {error}")
        self._remove_hold_file()

    def _set_hold(self, lease: int | None) -> None:
        if lease != self.hold:
            self.hold = lease
            self._apply(TenureEvent.HOLD_BEGUN if lease else TenureEvent.HOLD_ENDED)
            if lease and self.is_suspended:  # The hold's own lease keeps the locks.
                self._apply(TenureEvent.PERMITTED)
            self._save()
            self._files.mark_held(is_held=bool(lease))

    def inherit(self) -> None:
        """End a hold whose locks pass to this host's own lease. Raises OSError."""
        self._apply(TenureEvent.GRANTED)
        self.open_guard()
        self.save_hold(None)
        self.arm()

    # ---- time

    @property
    def must_stop(self) -> bool:
        return self._time_left_s(self.margins.term_s) <= 0

    @property
    def must_kill(self) -> bool:
        return self._time_left_s(self.margins.kill_s) <= 0

    @property
    def is_fresh(self) -> bool:
        """Whether at least half of the time between a renewal and the stop is left, or no deadline
        applies."""
        usable_s = self.margins.ttl_s - self.margins.term_s
        return self._time_left_s(self.margins.term_s) >= usable_s / 2

    def pause(self) -> None:
        """Sleep for one step, but not beyond a deadline. A signal ends the pause early."""
        self.feed()
        step_s = min(STEP_S, self.margins.tick_s)
        end = self._host.now() + self.limit_wait(step_s)
        while (left_s := end - self._host.now()) > 0:
            is_interrupted = self.sleep(left_s)
            if is_interrupted:
                return

    def sleep(self, seconds: float) -> bool:
        """Sleep like `Host.pause`. A renewal is published immediately, and also ends the sleep."""
        end = self._host.now() + seconds
        is_interrupted = self._host.pause(seconds)
        # With a short TTL, a restarted node must be found before the agent's next round.
        if self._host.now() < end or self.margins.tick_s < STEP_S:
            self.keep_alive()
        return is_interrupted

    def limit_wait(self, seconds: float) -> float:
        """Return `seconds`, or less if a deadline or systemd's watchdog needs attention sooner."""
        return min(self._before_deadline(seconds), self._watchdog_s / 3)

    def _before_deadline(self, seconds: float) -> float:
        """Return `seconds`, or the time until the stop or the kill if that comes sooner."""
        for margin_s in (self.margins.term_s, self.margins.kill_s):
            left_s = self._time_left_s(margin_s)
            if left_s > 0:
                seconds = min(seconds, left_s)
        return seconds

    def become_ready(self) -> None:
        self._is_ready = True
        self.feed()

    def feed(self) -> None:
        if self._is_ready:
            self._host.feed(self._watchdog_s)

    @property
    def _watchdog_s(self) -> float:
        """The timeout of systemd's watchdog for the agent.

        If the agent freezes, the next one must still have time to kill the set, so the timeout
        shrinks as the kill time approaches. Addresses remove themselves at the deadline, so their
        agent is replaced only after that has happened. That applies only to a direct lease: any
        other may be from before addresses enforced a deadline."""
        margins = self.margins
        if self._time_left_s(margins.ttl_s / 2) > WATCHDOG_S:
            return WATCHDOG_S  # nothing runs, the set is held, or a grace period applies
        if margins.stops_immediately and self.place is not None and self.place.is_direct:
            return min(WATCHDOG_S, margins.ttl_s * 1.25)  # `Host.feed` may skip a fifth
        usual_s = WATCHDOG_S * margins.tick_s
        if margins.only_addresses:
            return usual_s
        # The timeout changes in whole seconds, because each change is a message to systemd.
        until_kill_s = math.floor(self._time_left_s(margins.kill_s))
        return min(usual_s, max(until_kill_s, _MIN_WATCHDOG_S))

    def _time_left_s(self, margin_s: float) -> float:
        return math.inf if self.hold else self.until - margin_s - self._host.now()

    def prepare_call(self) -> float:
        """Feed the watchdog, and return the timeout of the next call to the node. `keep_alive` runs
        during all calls, except the one that opens the session."""
        self.feed()
        shortest_s = self.margins.tick_s / 2
        if self.must_kill:
            return shortest_s
        if self.place is None:  # nothing feeds systemd's watchdog while the session is opened
            return max(shortest_s, self.limit_wait(TIMEOUT_S))
        return max(shortest_s, self._before_deadline(TIMEOUT_S))


def _recovered(saved_lease: SavedLease, files: Files) -> Position:
    """Return the position in which the previous process has left this host."""
    run = Run.STOPPED
    if saved_lease.until is not None:
        run = Run.PERMITTED if files.permits() else Run.FORBIDDEN
    claim = Claim.INHERITED if saved_lease.lease else Claim.NO_LEASE
    return Position(claim, run, Enforcer.WATCHDOG if files.is_fenced() else Enforcer.AGENT)


def _recovered_hold(unit: str, host: Host, files: Files) -> int | None:
    """Return the lease of the hold on this host, UNKNOWN_HOLD if there may be one, or None."""
    try:
        return files.recover_hold()
    except Unreadable as error:
        if files.has_deadline():
            host.log(f"<4>{error}, but the lease shows that {unit} is not in maintenance mode")
            return None
        # Without a deadline, the set is stopped or held, so it is safe to leave it alone.
        host.log(f"<4>{error}: assuming that {unit} is in maintenance mode until a quorum responds")
        files.mark_held(is_held=True)
        return UNKNOWN_HOLD
