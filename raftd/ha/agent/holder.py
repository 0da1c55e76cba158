"""`HolderStates`: the holder's states, from CLAIMING to RESTARTING (see states.py).

The method of each state returns the event that ends the state, or raises Interrupt.
`_leave_if_necessary` lists the reasons for which a holder gives up its set.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.clearance import Clearance
from raftd.ha.agent.decisions import has_standby
from raftd.ha.agent.holder_health import HolderHealth
from raftd.ha.agent.isolation import CANNOT_WRITE, START_S, Isolation
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.states import FAILURES, Event, Interrupt, State
from raftd.ha.agent.suspension import Suspension
from raftd.ha.agent.switchover import Switchover
from raftd.ha.local.crashes import Crashes
from raftd.ha.local.notifications import START
from raftd.ha.local.turns import MOVE
from raftd.workloads.run_notes import LAPSED
from raftd.workloads.services import (
    AGENT_STOPPED,
    UNRECORDED,
    WAS_STOPPED,
    WATCHDOG_DAEMON_STOPPED,
)
from raftd.workloads.status import QueueStatus

STEADY_S = 5.0
"""A restart ends when the set has been up for this long, so a crash loop counts as one restart."""
SLOW_START_S = 2.0
"""If a start takes this long, some of the units may serve clients before all of them are up."""


class HolderStates:
    """One period in which this host has the lock. It begins with `claim` and ends with `record`."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._name = agent.name
        self._host = agent.host
        self._tenure = agent.tenure
        self._queue = agent.queue
        self._runner = agent.runner
        self._blockers = agent.blockers
        self._clearance = Clearance(agent, self._tick)
        self._health = HolderHealth(agent)
        self._crashes = Crashes(agent.crash_limit, agent.host)
        self.switchover = Switchover(agent, self._health, self._queue_status)
        self.isolation = Isolation(agent)
        self._suspension = Suspension(agent)
        self._started_status = ""
        """The status to publish in the queue from STARTING on."""
        self._poll_at = 0.0
        """When `_poll` next publishes the status and checks for holds, moves and drains."""
        self._start_by = math.inf
        """The time by which the set should have left the state CLAIMING."""
        self._was_up = False
        """All units have been active at the same time, regardless of the health check."""
        self._unsteady_at = 0.0
        """The last time that a unit was seen starting or stopping, or the check had not passed."""
        self._up_since: float | None = None
        """When the start completed, including the health check. None if it has not."""
        self._is_adopted = False
        """The set was already running when this period began, as after maintenance mode."""
        self._is_recorded = False
        """The start has been recorded in the store: see `Queue.record_start`."""
        self._started_at = math.inf
        """When this host began to start the set."""
        self._is_noted = False
        """The start has been added to `Agent.run_log`."""
        self._has_external_cause = False
        """A link or a replicated disk was unavailable during the start or when the set failed, so
        the failure does not count against this host."""
        self.is_flap = False
        """Set by `record` if the health check has stopped a set that had been available."""

    @property
    def _place(self) -> QueuePlace:
        assert self._tenure.place is not None
        return self._tenure.place

    def _queue_status(self) -> str:
        """Return the status to publish in the queue."""
        return self._started_status or self._clearance.queue_status or self._agent.queue_status

    # ---- CLAIMING

    def claim(self) -> Event:
        """Wait until this host is eligible and has all locks. Arm the fence and open the guard."""
        agent = self._agent
        self.switchover.uses_preferences = not self._tenure.may_be_running
        self._is_adopted = agent.is_running
        self._start_by = self._host.now() + START_S
        self._poll()
        self._clearance.obtain()
        self.switchover.uses_preferences = False
        self._check_lease()
        is_fenced = self._tenure.arm()
        # A set that is already running continues without the fence, and is reported as unfenced.
        if agent.fences and not is_fenced and not agent.is_running:
            failure = "could not start (the fence cannot be armed)"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        self._tenure.open_guard()
        return Event.CLEARED

    # ---- STARTING, RUNNING and RESTARTING

    def start(self) -> Event:
        """Start the set, and wait until all units are up and the health check has passed."""
        agent = self._agent
        agent.set_offered(is_offered=True)
        self._crashes = Crashes(agent.crash_limit, agent.host)
        self._started_status = agent.queue_status
        if not QueueStatus.of(self._started_status).is_running:
            self._host.report_status(f"starting {self._name}")
            if agent.standby_check is not None and agent.is_last_resort:
                agent.standby_check.end_grace()
                self._started_status = QueueStatus.AILING
        self._has_external_cause = bool(self._blockers.check_links())
        self._clearance.verify_disks()
        self._started_at = self._host.now()
        self._health.start_set(self._tick)
        while not (self._monitor() and self._was_up):
            self._pause()
        self._up_since = self._host.now()
        agent.saw_up(self._up_since)
        self._has_external_cause = False
        agent.set_eligibility(agent.eligibility._replace(is_broken=False))
        self._blockers.clear()
        return Event.UP

    def run(self) -> Event:
        """Supervise the running set until `_monitor` sees a unit restart."""
        steady_since = self._unsteady_at
        self._poll_at = 0.0
        while self._unsteady_at == steady_since:
            self._host.report_status(f"running here since {self._runner.root.since}")
            if not self._is_recorded:
                with suppress(CallFailed):
                    if not self._queue.record_start(self._place) and not self._is_adopted:
                        self._note_start()
                    self._is_recorded = True
            # After a failed check, `_monitor` must ask systemd about the set without a delay.
            if not self._health.pending_failure:
                self._poll()
                self._pause(is_idle=not self.switchover.awaits_turn)
                self._blockers.check_files(self._tick)
                self._agent.shared_disks.find_outside_mounts(self._tick)
            self._monitor()
        return Event.DOWN

    def restart(self) -> Event:
        """Wait until the set has been steady for STEADY_S."""
        self._host.report_status(f"{self._name} is restarting or stopping")
        while not (self._monitor() and self._host.now() >= self._unsteady_at + STEADY_S):
            self._pause()
        self._agent.saw_up(self._unsteady_at)
        return Event.UP

    def _monitor(self) -> bool:
        """Poll the units and the health check, and queue the notification of a start. Return
        whether the units are steady and the check has passed. Raises Interrupt after a failure."""
        runner = self._runner
        polled_at = self._host.now()
        has_changed = self._agent.watch(self._tick, force=bool(self._health.pending_failure))
        units = [unit.name for unit in runner.members if not runner.is_job(unit)]
        self._crashes.poll(units, runner.invocations)
        if (failure := runner.failure(was_up=self._was_up)) is not None:
            if self._blockers.has_external_fault():
                self._has_external_cause = True
            if not self._was_up and (cause := runner.find_failed_dependency(self._tick)):
                failure = f"could not start ({cause})"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        if not self._was_up and runner.is_up:
            self._was_up = True
            self._notify_start()
        is_check_satisfied = self._health.poll(has_changed=has_changed)
        is_serving = is_check_satisfied and not runner.is_changing
        if has_changed or not is_serving:
            self._unsteady_at = self._host.now()
            self._agent.saw_down()
        elif self._agent.state is State.RUNNING:
            self._agent.saw_up(polled_at)
        return is_serving

    def _notify_start(self) -> None:
        if not self._queue.node:
            with suppress(CallFailed):
                self._queue.own(self._place)  # this sets `Queue.node`
        self._agent.notifications.add(START, self._queue.node)

    @property
    def _may_have_served(self) -> bool:
        """Whether clients may have reached the set here, even if its check has never passed."""
        return self._was_up or self._host.now() >= self._started_at + SLOW_START_S

    def _note_start(self) -> None:
        """Put a start into the history although the record of the last move does not show it."""
        if not self._is_noted:
            self._is_noted = True
            self._agent.run_log.add(self._started_at)
            self._agent.run_log.flush()

    def _pause(self, *, is_idle: bool = False) -> None:
        """Wait briefly, or until the next poll if `is_idle`. Then follow changes of the set."""
        if is_idle:
            self._tenure.feed()
            self._agent.sleep_until(self._poll_at)
            self._poll()
        else:
            self._tick()
        self._agent.refresh(self._tick)
        self._clearance.claim_locks()

    def close(self) -> None:
        """End the journal query of the crash detector, after an interrupt."""
        self._crashes.close()

    # ---- after STOPPING

    def record(self, why: Interrupt) -> None:
        """Update this host's eligibility after the set has stopped, and record why it stopped."""
        self._agent.follow_reset()
        old = self._agent.eligibility
        now = self._host.now()
        run_s = None if self._up_since is None else now - self._up_since
        has_hung_after_start = why.event is Event.HUNG and run_s is not None
        self.is_flap = has_hung_after_start or self.switchover.is_flap
        if why.event is Event.HUNG:
            self._agent.history.record_failure(was_steady=self._health.was_steady)
        if why.event not in FAILURES:
            new = old.after_run(run_s)
        elif self._has_external_cause or self._blockers.has_external_fault():
            new = old.after_external_fault(why.reason, now)
        else:
            is_crash_loop = why.event is Event.CRASHED
            new = old.after_failure(why.reason, run_s, now, is_crash_loop=is_crash_loop)
        self._agent.set_eligibility(new._replace(is_offered=False))
        if why.event in FAILURES:
            delay_s = new.retry_delay_s
            self._host.report_status(f"{why}: not retrying on this host for {delay_s:g} s")
        # When the host shuts down, systemd may stop the set just before the agent.
        is_shut_down = why.event is Event.FAILED and self._host.must_exit
        self._record_stop(why, AGENT_STOPPED if is_shut_down else why.reason)

    def _record_stop(self, why: Interrupt, reason: str) -> None:
        """Store the reason for the move, or else note it for the history. If this node cannot
        write, release the lock through another member."""
        has_yielded_adopted_set = self._is_adopted and why.event is Event.YIELDED
        is_move = self._up_since is not None or has_yielded_adopted_set
        is_lost = why.event is Event.LOST
        if reason and is_move:
            with suppress(CallFailed):
                if self._queue.record_stop(self._place, reason):
                    return
        if self._was_up or self._is_noted:
            self._agent.run_log.add(self._started_at, reason or (LAPSED if is_lost else UNRECORDED))
            if not is_lost:  # Otherwise, the note needs the next lease.
                self._agent.run_log.flush()
        if reason:
            self.isolation.release(reason if is_move else "")

    # ---- in all states with the lock

    def _tick(self) -> None:
        """Pause briefly, and poll. Every wait of the holder calls this, so it may be nested."""
        self._check_lease()
        self._tenure.pause()
        if self._agent.state is State.RUNNING and (check := self._agent.service_check):
            check.poll()  # systemd may keep `_monitor` waiting
        if self._agent.state is State.STARTING and self._may_have_served:
            self._note_start()
        self._poll()

    def _check_lease(self) -> None:
        """Advance the deadline. Raise Interrupt if the agent must exit, or the lock is lost."""
        lost = None if self._host.must_exit else self._tenure.renew()
        # The closed guard would make a start fail, so only a set that has come up can resume.
        if lost is not None and self._tenure.is_suspended and self._was_up:
            lost = self._suspension.wait(lost)
        if self._host.must_exit:
            raise Interrupt(Event.TERMINATED, f"stopping {self._name}", AGENT_STOPPED)
        if lost is not None:
            # With a reason on record, this host no longer comes first as the last holder.
            reason = "its lock was broken" if lost.was_broken else ""
            message = f"stopping {self._name}: lost the lock: {lost.reason}"
            raise Interrupt(Event.LOST, message, reason)

    def _poll(self) -> None:
        """Publish this host's status, and follow reloads, holds, moves and drains.

        Raises Interrupt if this host must give the set up, reload, or enter maintenance mode."""
        agent = self._agent
        place = self._place
        self._check_lease()
        agent.reload_if_requested()
        agent.poll_commands()
        if agent.state is State.RUNNING:
            self._started_status = (
                QueueStatus.AILING if self._health.is_ailing else QueueStatus.RUNS
            )
        queue_status = self._queue_status()
        has_turn = self.switchover.awaits_turn and self._host.turns.take(MOVE)
        is_due = queue_status != place.state or self._host.now() >= self._poll_at
        if not (is_due or has_turn):
            return
        self._poll_at = self._host.now() + POLL_S
        self.switchover.awaits_turn = False
        if agent.follow_reset():
            queue_status = self._queue_status()
        agent.publish_status(queue_status)
        self._leave_if_necessary(place, queue_status)
        self._host.turns.release(MOVE)

    def _leave_if_necessary(self, place: QueuePlace, queue_status: str) -> None:
        """Raise Interrupt for the first reason to stop running the set as its holder.

        The first reason is that the agent must exit or has lost the lock. It is checked again
        between the other reasons, because each call to the node takes time. In addition, `_monitor`
        detects failed units and health checks, and `Clearance` detects lock conflicts."""
        agent = self._agent
        if agent.state is not State.CLAIMING:  # that state usually ends immediately
            self._check_lease()
            # The watchdog daemon is stopping, so the set would lose its fence.
            self._leave_if_fence_ends()
            agent.report(self._failure or self._health.pending_failure)
        self._check_lease()
        is_healthy = agent.state is State.RUNNING and place.status is QueueStatus.RUNS

        # This host does not serve the set, and its node cannot write. The remaining reasons depend
        # on the node's copy of the store, which is then outdated.
        if not self._why_not_serving:
            self.isolation.reset()
        elif self.isolation.is_isolated():
            self._leave_in_isolation()
            return

        # A healthy set needs no further calls unless there is a hold, a move, a stop or a drain.
        if is_healthy and not self._failure and not agent.poll_requests(place):
            return

        # An administrator has requested maintenance mode, which also prevents the moves below.
        self._check_lease()
        agent.poll_hold(self._place)
        if self._tenure.hold:
            raise Interrupt(Event.HOLD_SAVED)

        self._check_lease()
        with suppress(CallFailed):
            # An administrator has stopped the set on all hosts.
            if agent.stop_request.read():
                message = f"stopping {self._name}: {agent.stop_request.description}"
                raise Interrupt(Event.YIELDED, message, WAS_STOPPED)
            # Another host ranks higher, for example after a move request or a drain.
            self.switchover.yield_if_outranked(self._place, is_healthy=is_healthy)
            # The set is still active, but is in a crash loop or has lost its disk or a program.
            self._leave_if_failing()

    def _leave_if_fence_ends(self) -> None:
        """Arm the fence if that has become possible, and leave if the watchdog daemon stops."""
        is_fenced = self._tenure.arm()
        if is_fenced and self._agent.files.watchdog_daemon_is_stopping():
            message = f"stopping {self._name}: the watchdog daemon is stopping"
            raise Interrupt(Event.YIELDED, message, WATCHDOG_DAEMON_STOPPED)

    @property
    def _failure(self) -> str:
        """A description of a failure that leaves the set active in systemd, or an empty string."""
        if crash_loop := self._crashes.failure:
            return crash_loop
        return self._blockers.failure if self._agent.state is State.RUNNING else ""

    @property
    def _failure_event(self) -> Event:
        return Event.CRASHED if self._crashes.failure else Event.FAILED

    def _leave_if_failing(self) -> None:
        """Fail over if the set is failing and a standby is eligible. Without such a standby, a
        failing set is better than none, so it stays."""
        failure = self._failure
        if not failure or self._agent.recorded.must_stay:
            return
        candidates = self._queue.candidates()
        event = self._failure_event
        excluded_nodes = self._queue.drained() if event is Event.CRASHED else ()
        if has_standby(candidates, QueueStatus.WAITS, excluded_nodes):
            raise Interrupt(event, f"{self._name} {failure}", failure)
        self._host.debug(f"keeping the set without an eligible standby: {failure}", "failure")

    @property
    def _why_not_serving(self) -> str:
        """Why this host has the lock but does not serve the set, or an empty string."""
        agent = self._agent
        if agent.state is State.CLAIMING:
            is_late = self._host.now() >= self._start_by
            return CANNOT_WRITE if is_late and not agent.is_running else ""
        if failure := self._failure:
            return failure
        return QueueStatus.AILING if self._health.is_ailing else ""

    def _leave_in_isolation(self) -> None:
        """Fail over if a standby confirms that it can take over. The standbys' statuses in the
        local node's store may be outdated, so they are not used."""
        self._check_lease()
        if self._agent.recorded.must_stay:
            return
        standby = self.isolation.poll_standby(allow_drained=not self._crashes.failure)
        reason = self._why_not_serving  # the check may have passed during the call
        if standby is None or not reason:
            return
        self._host.log(f"<4>this node cannot write, but {standby} confirms that it can take over")
        self._health.stop_if_hung()
        if self._failure:
            raise Interrupt(self._failure_event, f"{self._name} {reason}", reason)
        message = f"releasing the lock: this host leaves {self._name} to a standby"
        raise Interrupt(Event.YIELDED, message, reason)
