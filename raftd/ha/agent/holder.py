"""`HolderStates`: the holder's states, from CLAIMING to RESTARTING (see states.py).

The method of each state returns the event that ends the state, or raises Interrupt.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent import flapping
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.eligibility import SHORT_RUN_S
from raftd.ha.agent.holder_health import HolderHealth
from raftd.ha.agent.queue import QueuePlace
from raftd.ha.agent.states import FAILURES, Event, Interrupt, State
from raftd.ha.local.crashes import Crashes
from raftd.ha.local.notifications import START
from raftd.ha.local.turns import MOVE
from raftd.ha.systemd.unit_set import disks_in, is_ip_lock
from raftd.workloads.services import AGENT_STOPPED, WATCHDOG_DAEMON_STOPPED, Candidate
from raftd.workloads.status import Status

RECORD_S = 5.0
"""If the last holder cannot be recorded within this time, the set starts anyway."""
BLOCKED_S = 3.0
"""If the check is not required, a host that cannot start passes the lock on after this time."""
STEADY_S = 5.0
"""A restart ends when the set has been up for this long, so a crash loop counts as one restart."""


class HolderStates:
    """One period in which this host has the lock. It begins with `claim` and ends with `record`."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._name = agent.name
        self._host = agent.host
        self._queue_status = ""
        """The status to publish in the queue. If it is empty, `Agent.queue_status` is published."""
        self._claimed: tuple[str, ...] | None = ()
        """The other locks that this host has acquired. None while it waits for any of them."""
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
        self._health = HolderHealth(agent)
        self.is_flap = False
        """The health check has ended this period after the set had been available."""
        self._crashes = Crashes(agent.crash_limit, agent.host)

    @property
    def _place(self) -> QueuePlace:
        assert self._agent.tenure.place is not None
        return self._agent.tenure.place

    # ---- CLAIMING

    def claim(self) -> Event:
        """Wait until this host is eligible and has all locks. Arm the fence and open the guard."""
        agent = self._agent
        self._uses_preferences = not agent.tenure.may_be_running
        self._poll()
        blocked_at = self._host.now() + BLOCKED_S
        while not (self._is_eligible() and self._claim_locks() and self._has_its_disks()):
            if self._host.now() >= blocked_at:
                self._yield_to_last_resort()
            self._tick()
            agent.report()
            agent.refresh(self._tick)
        self._record_holder()
        if not agent.tenure.arm() and agent.fences and not agent.is_running:
            failure = "could not start (the fence cannot be armed)"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        agent.tenure.open_guard()
        return Event.CLEARED

    def _is_eligible(self) -> bool:
        agent = self._agent
        agent.update_blockers(self._tick, has_lock=True)
        if agent.is_running:
            return True
        if agent.blockers.veto:
            self._host.report_status(f"not starting {self._name}: {agent.blockers.veto}")
            agent.stop()  # a hold has left the guard open
        elif agent.fences and not agent.tenure.margins.fences:
            raise Interrupt(Event.YIELDED, "rejoining the queue with a lease that supports fencing")
        elif Status.of(agent.queue_status) is Status.UNFIT and not agent.is_last_resort:
            self._host.report_status(f"not starting {self._name} until its health check passes")
        elif self._host.now() >= agent.eligibility.retry_at:
            return True
        self._queue_status = ""
        return False

    def _has_its_disks(self) -> bool:
        """Return whether no unit would start without the service's disks, or on a disk that is not
        recorded. A set that is partly running waits, because it must not be stopped for this."""
        agent, runner = self._agent, self._agent.runner
        if agent.is_running and runner.is_up:
            return True
        if disks_in(runner.members) and runner.has_lost_a_mount(self._tick):
            agent.warn(agent.find_set(self._tick).refusal)
        try:
            if agent.blockers.disks.confirm():
                return runner.other_locks == self._claimed
            reason = agent.blockers.disks.vetoes[0]
        except CallFailed as error:
            reason = f"cannot read or write the record of its disks: {error}"
        self._host.report_status(f"not starting {self._name}: {reason}")
        if agent.is_running:
            agent.watch(self._tick)
        return False

    def _yield_to_last_resort(self) -> None:
        """The ranking puts hosts with a failing check last, although they could run the set."""
        agent, check = self._agent, self._agent.standby_check
        if check is not None and not check.settings.required and not agent.tenure.may_be_running:
            with suppress(CallFailed):
                if any(each.status is Status.UNFIT for each in agent.queue.candidates()[1:]):
                    message = f"releasing the lock: this host cannot start {self._name} now"
                    raise Interrupt(Event.YIELDED, message)

    def _claim_locks(self) -> bool:
        """Return whether this host has the locks of all other units in the set, too.

        The locks of bare IPs come last. Otherwise a blocked set would take them ahead of a running
        set whose agent has not been upgraded yet, and would displace that set after the upgrade."""
        agent, other_locks = self._agent, self._agent.runner.other_locks
        if other_locks == self._claimed:
            return True
        self._claimed = None
        with suppress(CallFailed):
            for are_ips in (False, True):
                locks = [each for each in other_locks if is_ip_lock(each) == are_ips]
                for lock, ahead in agent.queue.claim(self._place.lease, locks).items():
                    if others := [
                        each for each in ahead if each.lease != agent.maintenance_mode.lease
                    ]:
                        self._handle_lock_conflict(_blocked_by(lock, others[0]))
                        return False
            self._claimed = other_locks
        return other_locks == self._claimed

    def _handle_lock_conflict(self, queue_status: str) -> None:
        self._queue_status = queue_status
        self._host.report_status(queue_status)
        if self._agent.tenure.may_be_running:
            raise Interrupt(
                Event.DISPLACED, f"stopping {self._name}: it {queue_status}", queue_status
            )
        # If another set waits for this host's lock, the two could deadlock.
        if any(each.status is Status.PART for each in self._agent.queue.candidates()):
            raise Interrupt(Event.YIELDED, queue_status)

    def _record_holder(self) -> None:
        """Record this host as the last holder before the start, which may change the data.

        Addresses have no data, so their clients need not wait for this write: `record_start`
        identifies their last holder."""
        agent, give_up_at = self._agent, self._host.now() + RECORD_S
        self._uses_preferences = False
        is_needed = not agent.is_running and not agent.tenure.margins.only_addresses
        while is_needed and self._host.now() < give_up_at:
            with suppress(CallFailed):
                agent.queue.record_holder(self._place)
                break
            self._tick()
        self._check_lease()

    # ---- STARTING, RUNNING and RESTARTING

    def start(self) -> Event:
        agent = self._agent
        agent.eligibility.is_offered = True
        self._crashes = Crashes(agent.crash_limit, agent.host)
        self._queue_status = agent.queue_status
        if not Status.of(self._queue_status).is_running:
            self._host.report_status(f"starting {self._name}")
            if agent.standby_check is not None and agent.is_last_resort:
                agent.standby_check.end_grace()
                self._queue_status = Status.AILING
        self._has_external_cause = bool(agent.blockers.check_links())
        self._health.start_set(self._tick)
        while not (self._serves() and self._was_up):
            self._pause()
        self._up_since = self._host.now()
        agent.eligibility.is_broken = self._has_external_cause = False
        agent.blockers.clear()
        return Event.UP

    def run(self) -> Event:
        agent, since = self._agent, self._unsteady_at
        self._poll_at = 0.0
        while self._unsteady_at == since:
            self._host.report_status(f"running here since {agent.runner.root.since}")
            if not self._is_recorded:
                with suppress(CallFailed):
                    agent.queue.record_start(self._place)
                    self._is_recorded = True
            if not self._health.pending_failure:
                self._poll()
                self._pause(is_idle=not self._awaits_turn)
                agent.blockers.check_files(self._tick)
            self._serves()
        return Event.DOWN

    def restart(self) -> Event:
        while not (self._serves() and self._host.now() >= self._unsteady_at + STEADY_S):
            self._pause()
        return Event.UP

    def _serves(self) -> bool:
        """Return whether the units are steady and the health check has passed. Raises Interrupt if
        the set has failed."""
        runner = self._agent.runner
        is_new = self._agent.watch(self._tick, force=bool(self._health.pending_failure))
        units = [each.name for each in runner.members if not runner.is_job(each)]
        self._crashes.poll(units, runner.invocations)
        if (failure := runner.failure(was_up=self._was_up)) is not None:
            self._has_external_cause |= self._agent.blockers.has_external_fault()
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
        queue = self._agent.queue
        if not queue.node:
            with suppress(CallFailed):
                queue.own(self._place)
        self._agent.notifications.add(START, queue.node)

    def _pause(self, *, is_idle: bool = False) -> None:
        if is_idle:
            self._agent.tenure.feed()
            self._agent.sleep_until(self._poll_at)
            self._poll()
        else:
            self._tick()
        self._agent.refresh(self._tick)
        self._claim_locks()

    def close(self) -> None:
        """End the journal query of the crash detector, after an interrupt."""
        self._crashes.close()

    # ---- after STOPPING

    def record(self, why: Interrupt) -> None:
        """Update this host's eligibility after the set has stopped, and record why it stopped."""
        eligibility, now = self._agent.eligibility, self._host.now()
        eligibility.is_offered = False
        self.is_flap |= why.event is Event.HUNG and self._up_since is not None
        if why.event in FAILURES:
            if self._has_external_cause or self._agent.blockers.has_external_fault():
                eligibility.back_off(why.reason, now)
            else:
                eligibility.fail(why.reason, self._up_since, now, breaks=why.event is Event.CRASHED)
            self._host.report_status(
                f"{why}: not retrying on this host for {eligibility.retry_delay_s:g} s"
            )
        elif self._up_since is not None and now >= self._up_since + SHORT_RUN_S:
            eligibility.reset_backoff()
        # When the host shuts down, systemd may stop the set just before the agent.
        is_shut_down = why.event is Event.FAILED and self._host.must_exit
        if why.reason and self._up_since is not None:
            with suppress(CallFailed):
                reason = AGENT_STOPPED if is_shut_down else why.reason
                self._agent.queue.record_stop(self._place, reason)

    # ---- in all states with the lock

    def _tick(self) -> None:
        self._check_lease()
        self._agent.tenure.pause()
        if self._agent.state is State.RUNNING and self._agent.service_check is not None:
            self._agent.service_check.poll()  # systemd may keep `_serves` waiting
        self._poll()

    def _check_lease(self) -> None:
        if self._host.must_exit:
            raise Interrupt(Event.TERMINATED, f"stopping {self._name}", AGENT_STOPPED)
        if (lost := self._agent.tenure.renew()) is not None:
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
            self._queue_status = Status.AILING if self._health.is_ailing else Status.RUNS
        queue_status = self._queue_status or agent.queue_status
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
        if not is_healthy or self._failure or agent.queries.poll_requests(place):
            self._handle_requests(queue_status, is_healthy=is_healthy)
        self._host.turns.release(MOVE)

    def _handle_requests(self, queue_status: str, *, is_healthy: bool) -> None:
        agent = self._agent
        self._check_lease()
        agent.poll_hold(self._place)
        if agent.tenure.hold:
            raise Interrupt(Event.HOLD_SAVED)
        self._check_lease()
        with suppress(CallFailed):
            self._yield_if_outranked(queue_status, is_paced=is_healthy)
            self._leave_if_failing()

    @property
    def _failure(self) -> str:
        """A description of a failure that leaves the set active in systemd, or an empty string."""
        agent = self._agent
        is_running = agent.state is State.RUNNING
        return self._crashes.failure or (agent.blockers.failure if is_running else "")

    def _leave_if_failing(self) -> None:
        """Fail over if the set is failing and a standby is eligible. Without such a standby, a
        failing set is better than none, so it stays."""
        queue = self._agent.queue
        if not (failure := self._failure):
            return
        eligible = {each.node for each in queue.candidates()[1:] if each.status is Status.WAITS}
        if self._crashes.failure:
            if eligible - queue.drained():
                raise Interrupt(Event.CRASHED, f"{self._name} {failure}", failure)
        elif eligible:
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)

    def _poll_fence(self) -> None:
        if self._agent.tenure.arm() and self._agent.files.watchdog_daemon_is_stopping():
            status = f"stopping {self._name}: the watchdog daemon is stopping"
            raise Interrupt(Event.YIELDED, status, WATCHDOG_DAEMON_STOPPED)

    def _yield_if_outranked(self, queue_status: str, *, is_paced: bool) -> None:
        agent, place = self._agent, self._place
        move_request = (
            agent.queue.move_request()
        )  # read first: its node was already queued when it was written
        order = agent.queue.order() if self._uses_preferences else ()
        better = agent.queue.better(place, move_request, order, is_last_resort=agent.is_last_resort)
        if better is not None:
            is_by_check = move_request is None and better[1] == Status.AILING
            if is_by_check and agent.queue.node not in agent.queue.drained():
                self._health.stop_if_hung()
                if flapping.must_wait(agent, better[0]):
                    return
                self.is_flap = agent.is_running
            if is_paced and not self._host.turns.take(MOVE):
                self._awaits_turn = True
                return
            if not agent.tenure.may_be_running and Status.of(queue_status) is not Status.WAITS:
                agent.tenure.pause()  # an agent of 0.1 may choose otherwise, and pass it back
            message = f"releasing the lock: this host leaves {self._name} to {better[0]}"
            raise Interrupt(Event.YIELDED, message, better[1])
        if move_request is not None:  # the request is fulfilled, or cannot be fulfilled
            self._uses_preferences = False
            agent.eligibility.is_offered = True
            agent.publish_status(self._queue_status or agent.queue_status)
            agent.queue.delete_request(move_request)


def _blocked_by(lock: str, holder: Candidate) -> str:
    queue_status = f"{Status.BLOCKED}{lock}, which {holder.node} has"
    if is_ip_lock(lock):
        queue_status += f" with another prefix length in {holder.state.removeprefix(Status.PART)}"
    return queue_status
