"""`HolderStates`: the holder's states, from CLAIMING to RESTARTING (see states.py).

The method of each state returns the event that ends the state, or raises Interrupt.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftd.client.values import Compare, Delete
from raftd.errors import CallFailed
from raftd.ha.agent import flapping
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.clearance import Clearance
from raftd.ha.agent.decisions import has_standby
from raftd.ha.agent.holder_health import HolderHealth
from raftd.ha.agent.isolation import CANNOT_WRITE, START_S, Isolation
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.states import FAILURES, Event, Interrupt, State
from raftd.ha.local.crashes import Crashes
from raftd.ha.local.notifications import START
from raftd.ha.local.turns import MOVE
from raftd.workloads.keys import place_of
from raftd.workloads.services import AGENT_STOPPED, WATCHDOG_DAEMON_STOPPED
from raftd.workloads.status import Status

RECORD_S = 5.0
"""If the last holder cannot be recorded within this time, the set starts anyway."""
STEADY_S = 5.0
"""A restart ends when the set has been up for this long, so a crash loop counts as one restart."""


class HolderStates:
    """One period in which this host has the lock. It begins with `claim` and ends with `record`."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._name, self._host, self._files = agent.name, agent.host, agent.files
        self._tenure, self._queue, self._runner = agent.tenure, agent.queue, agent.runner
        self._blockers, self._notifications = agent.blockers, agent.notifications
        self._clearance = Clearance(agent, self._tick)
        self._started_status = ""
        """The status to publish in the queue from STARTING on."""
        self._poll_at = 0.0
        """When `_poll` next publishes the status and checks for holds, moves and drains."""
        self._uses_preferences = True
        """Whether to yield to a preferred host or the last holder. That applies only until the
        start, and not after a move request has been handled."""
        self._was_up = False
        """All units have been active at the same time, regardless of the health check."""
        self._unsteady_at = 0.0
        """The last time that a unit was seen starting or stopping, or the check had not passed."""
        self._up_since: float | None = None
        """When the start completed, including the health check. None if it has not."""
        self._is_recorded = False
        """The start has been recorded in the store: see `Queue.record_start`."""
        self._has_external_cause = False
        """A link or a replicated disk was unavailable during the start or when the set failed, so
        the failure does not count against this host."""
        self._awaits_turn = False
        """The set should move, but another agent of this host is moving its set."""
        self._dequeue_at = 0.0
        """Until then, no further standby is dequeued: one that has queued again is alive."""
        self._health = HolderHealth(agent)
        self.is_flap = False
        """The health check has ended this period after the set had been available."""
        self._crashes = Crashes(agent.crash_limit, agent.host)
        self.isolation = Isolation(agent)
        self._start_by = math.inf
        """The time by which the set should have left the state CLAIMING."""

    @property
    def _place(self) -> QueuePlace:
        assert self._tenure.place is not None
        return self._tenure.place

    @property
    def _queue_status(self) -> str:
        return self._started_status or self._clearance.queue_status or self._agent.queue_status

    # ---- CLAIMING

    def claim(self) -> Event:
        """Wait until this host is eligible and has all locks. Arm the fence and open the guard."""
        agent = self._agent
        self._uses_preferences = not self._tenure.may_be_running
        self._start_by = self._host.now() + START_S
        self._poll()
        self._clearance.obtain()
        self._record_holder()
        if not self._tenure.arm() and agent.fences and not agent.is_running:
            failure = "could not start (the fence cannot be armed)"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        self._tenure.open_guard()
        return Event.CLEARED

    def _record_holder(self) -> None:
        """Record this host as the last holder before the start, which may change the data.

        Addresses have no data, so their clients need not wait for this write: `record_start`
        identifies their last holder."""
        agent, give_up_at = self._agent, self._host.now() + RECORD_S
        self._uses_preferences = False
        is_needed = not agent.is_running and not self._tenure.margins.only_addresses
        while is_needed and self._host.now() < give_up_at:
            with suppress(CallFailed):
                self._queue.record_holder(self._place)
                break
            self._tick()
        self._check_lease()

    # ---- STARTING, RUNNING and RESTARTING

    def start(self) -> Event:
        agent = self._agent
        agent.set_offered(is_offered=True)
        self._crashes = Crashes(agent.crash_limit, agent.host)
        self._started_status = agent.queue_status
        if not Status.of(self._started_status).is_running:
            self._host.report_status(f"starting {self._name}")
            if (check := agent.standby_check) is not None and agent.is_last_resort:
                check.end_grace()
                self._started_status = Status.AILING
        self._has_external_cause = bool(self._blockers.check_links())
        self._health.start_set(self._tick)
        while not (self._monitor() and self._was_up):
            self._pause()
        self._up_since, self._has_external_cause = self._host.now(), False
        agent.set_eligibility(agent.eligibility._replace(is_broken=False))
        self._blockers.clear()
        return Event.UP

    def run(self) -> Event:
        since, self._poll_at = self._unsteady_at, 0.0
        while self._unsteady_at == since:
            self._host.report_status(f"running here since {self._runner.root.since}")
            if not self._is_recorded:
                with suppress(CallFailed):
                    self._queue.record_start(self._place)
                    self._is_recorded = True
            if not self._health.pending_failure:
                self._poll()
                self._pause(is_idle=not self._awaits_turn)
                self._blockers.check_files(self._tick)
            self._monitor()
        return Event.DOWN

    def restart(self) -> Event:
        while not (self._monitor() and self._host.now() >= self._unsteady_at + STEADY_S):
            self._pause()
        return Event.UP

    def _monitor(self) -> bool:
        """Poll the units and the health check, and queue the notification of a start. Return
        whether the units are steady and the check has passed. Raises Interrupt after a failure."""
        runner = self._runner
        is_new = self._agent.watch(self._tick, force=bool(self._health.pending_failure))
        units = [each.name for each in runner.members if not runner.is_job(each)]
        self._crashes.poll(units, runner.invocations)
        if (failure := runner.failure(was_up=self._was_up)) is not None:
            self._has_external_cause |= self._blockers.has_external_fault()
            if not self._was_up and (cause := runner.find_failed_dependency(self._tick)):
                failure = f"could not start ({cause})"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        if not self._was_up and runner.is_up:
            self._was_up = True
            self._notify_start()
        serves = self._health.poll(is_new=is_new) and not runner.is_changing
        if is_new or not serves:
            self._unsteady_at = self._host.now()
        return serves

    def _notify_start(self) -> None:
        if not self._queue.node:
            with suppress(CallFailed):
                self._queue.own(self._place)
        self._notifications.add(START, self._queue.node)

    def _pause(self, *, is_idle: bool = False) -> None:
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

    def dequeue_unreachable(self) -> bool:
        """Before the lock is released, remove the standbys whose nodes do not respond from the
        queue, and return whether there were any. The lock would otherwise be unused until their
        leases expire.

        A node that responds removes its own dead standbys. Raises CallFailed."""
        queue, tenure = self._queue, self._tenure
        if tenure.must_stop or self._host.now() < self._dequeue_at:
            return False
        found = queue.candidates()
        dead = [each for each in found[1:] if each.status.may_be_dequeued]
        for is_patient in (False, True):
            if dead and not tenure.must_stop:
                reachable = queue.reachable_nodes(is_patient=is_patient)
                dead = [each for each in dead if each.node not in reachable]
        if not dead or tenure.must_stop or found[0].lease != tenure.lease:
            return False
        holds = Compare(place_of(self._name, tenure.lease), ">", created=0)
        queue.write(*(Delete(place_of(self._name, each.lease)) for each in dead), only_if=[holds])
        self._dequeue_at = self._host.now() + 5 * POLL_S
        return True

    # ---- after STOPPING

    def record(self, why: Interrupt) -> None:
        """Update this host's eligibility after the set has stopped, and record why it stopped."""
        old, now = self._agent.eligibility, self._host.now()
        run_s = None if self._up_since is None else now - self._up_since
        self.is_flap |= why.event is Event.HUNG and run_s is not None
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
        if why.reason:
            self._record_stop(AGENT_STOPPED if is_shut_down else why.reason)

    def _record_stop(self, reason: str) -> None:
        if self._up_since is None:
            self.isolation.release("")
            return
        try:
            self._queue.record_stop(self._place, reason)
        except CallFailed:
            self.isolation.release(reason)

    # ---- in all states with the lock

    def _tick(self) -> None:
        self._check_lease()
        self._tenure.pause()
        if self._agent.state is State.RUNNING and (check := self._agent.service_check):
            check.poll()  # systemd may keep `_monitor` waiting
        self._poll()

    def _check_lease(self) -> None:
        if self._host.must_exit:
            raise Interrupt(Event.TERMINATED, f"stopping {self._name}", AGENT_STOPPED)
        if (lost := self._tenure.renew()) is not None:
            # With a reason on record, this host no longer comes first as the last holder.
            reason = "its lock was broken" if lost.was_broken else ""
            message = f"stopping {self._name}: lost the lock: {lost.reason}"
            raise Interrupt(Event.LOST, message, reason)

    def _poll(self) -> None:
        """Publish this host's status, and follow reloads, holds, moves and drains.

        Raises Interrupt if this host must give the set up, reload, or enter maintenance mode."""
        agent, place = self._agent, self._place
        self._check_lease()
        agent.reload_if_requested()
        agent.poll_commands()
        if agent.state is State.RUNNING:
            self._started_status = Status.AILING if self._health.is_ailing else Status.RUNS
        queue_status = self._queue_status
        has_turn = self._awaits_turn and self._host.turns.take(MOVE)
        if queue_status == place.state and self._host.now() < self._poll_at and not has_turn:
            return
        self._poll_at, self._awaits_turn = self._host.now() + POLL_S, False
        agent.publish_status(queue_status)
        if agent.state is not State.CLAIMING:  # that state usually ends immediately
            self._check_lease()
            self._poll_fence()
            agent.report(self._failure or self._health.pending_failure)
        self._check_lease()
        is_healthy = agent.state is State.RUNNING and place.status is Status.RUNS
        if not self._why_not_serving:
            self.isolation.reset()
        if self._why_not_serving and self.isolation.is_isolated():
            self._leave_in_isolation()
        elif not is_healthy or self._failure or agent.poll_requests(place):
            self._handle_requests(queue_status, is_healthy=is_healthy)
        self._host.turns.release(MOVE)

    def _handle_requests(self, queue_status: str, *, is_healthy: bool) -> None:
        self._check_lease()
        self._agent.poll_hold(self._place)
        if self._tenure.hold:
            raise Interrupt(Event.HOLD_SAVED)
        self._check_lease()
        with suppress(CallFailed):
            self._yield_if_outranked(queue_status, is_paced=is_healthy)
            self._leave_if_failing()

    @property
    def _failure(self) -> str:
        """A description of a failure that leaves the set active in systemd, or an empty string."""
        is_running = self._agent.state is State.RUNNING
        return self._crashes.failure or (self._blockers.failure if is_running else "")

    @property
    def _failure_event(self) -> Event:
        return Event.CRASHED if self._crashes.failure else Event.FAILED

    def _leave_if_failing(self) -> None:
        """Fail over if the set is failing and a standby is eligible. Without such a standby, a
        failing set is better than none, so it stays."""
        if failure := self._failure:
            queue = self._queue.candidates()
            event = self._failure_event
            excluded = self._queue.drained() if event is Event.CRASHED else ()
            if has_standby(queue, Status.WAITS, excluded):
                raise Interrupt(event, f"{self._name} {failure}", failure)
            self._host.debug(f"keeping the set without an eligible standby: {failure}", "failure")

    @property
    def _why_not_serving(self) -> str:
        """Why this host has the lock but does not serve the set, or an empty string."""
        agent = self._agent
        if agent.state is State.CLAIMING:
            is_late = self._host.now() >= self._start_by
            return CANNOT_WRITE if is_late and not agent.is_running else ""
        return self._failure or (Status.AILING if self._health.is_ailing else "")

    def _leave_in_isolation(self) -> None:
        """Fail over if a standby confirms that it can take over. The local state is no evidence."""
        self._check_lease()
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

    def _poll_fence(self) -> None:
        if self._tenure.arm() and self._files.watchdog_daemon_is_stopping():
            status = f"stopping {self._name}: the watchdog daemon is stopping"
            raise Interrupt(Event.YIELDED, status, WATCHDOG_DAEMON_STOPPED)

    def _yield_if_outranked(self, queue_status: str, *, is_paced: bool) -> None:
        """Raise Interrupt if another host should take over now. Raises CallFailed."""
        agent, place = self._agent, self._place
        found = self._queue.placement(place, uses_preferences=self._uses_preferences)
        successor = found.successor(place.lease, place.state, is_last_resort=agent.is_last_resort)
        best = successor.node if successor else "this host"
        self._host.debug(f"{best} ranks first ({found})", "rank")
        if successor is None:
            if found.request is not None:  # the request is fulfilled, or cannot be fulfilled
                self._uses_preferences = False
                agent.set_offered(is_offered=True)
                agent.publish_status(self._queue_status)
                self._queue.delete_request(found.request)
            return
        is_by_check = found.request is None and successor.reason == Status.AILING
        if is_by_check and self._queue.node not in self._queue.drained():
            self._health.stop_if_hung()
            if flapping.must_wait(agent, successor.node):
                self._host.debug("keeping the set for now: it is flapping", "decision")
                return
            self.is_flap = agent.is_running
        if is_paced and not self._host.turns.take(MOVE):
            self._host.debug("keeping the set until another set has left this host", "decision")
            self._awaits_turn = True
            return
        if agent.state is State.RUNNING and not is_by_check and self.dequeue_unreachable():
            return  # the next poll ranks the remaining hosts
        if not self._tenure.may_be_running and Status.of(queue_status) is not Status.WAITS:
            self._tenure.pause()  # an agent of 0.1 may choose otherwise, and pass it back
        message = f"releasing the lock: this host leaves {self._name} to {successor.node}"
        raise Interrupt(Event.YIELDED, message, successor.reason)
