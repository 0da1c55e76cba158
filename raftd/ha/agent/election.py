"""`Election`: the agent's main loop, which drives the state machine in states.py.

holder.py implements the states from CLAIMING to RESTARTING. This module implements all others.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress

from raftd.errors import CallFailed, Invalid, LeaseLost
from raftd.ha.agent import flapping
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.failback import Failback
from raftd.ha.agent.holder import HolderStates
from raftd.ha.agent.isolation import CANNOT_WRITE, START_S
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.standby_recovery import StandbyRecovery
from raftd.ha.agent.states import FAILURES, URGENT, Event, Interrupt, State
from raftd.ha.agent.tenure import STEP_S
from raftd.ha.agent.tenure_states import Claim
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.local.settings import path_of
from raftd.ha.local.turns import MOVE, RELOAD
from raftd.workloads.services import WAS_STOPPED
from raftd.workloads.status import QueueStatus

CONFIRM_TIMEOUT_S = 10.0
"""How long a set that is already running when the agent starts may wait for the lock."""
HANDOVER_S = 0.05
"""How often a former holder checks whether its successor has started the set."""
REFUSED_KILL_S = 3600.0
"""A refused set that never had the lock is stopped immediately, but killed only after this time."""


class Election:
    """Runs the method of each state, and applies the event that the method returns or raises."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._name = agent.name
        self._host = agent.host
        self._tenure = agent.tenure
        self._holder = HolderStates(agent)
        """Replaced each time the host passes through JOINING, which includes the end of a hold."""
        self._interrupt = Interrupt(Event.TERMINATED)
        """The most recent interrupt. In STOPPING, it is the reason for the stop."""
        self._has_lost_lock = False
        """This host has stopped the set because it could not renew the lease, which may remain."""
        self._refusal: Failure | None = None
        """The error that `run` raises after the set has stopped."""
        self._is_elected = True
        """False once the agent has finished, if it is not enabled and has no hold."""

    def run(self, problem: Failure | None = None) -> None:
        """Run the agent until this process must exit or re-execute itself.

        If the agent refuses to run, this stops the set and then raises Failure: either `problem`
        or the reason why the set is unsafe. If the final state is REPLACED, the caller must execute
        the successor."""
        self._drive(lambda: self._admit(problem))
        if self._refusal is not None:
            self._host.status(str(self._refusal))
            raise self._refusal
        if not self._is_elected:
            with suppress(CallFailed):
                self._agent.recorded.drop()

    def finish(self) -> None:
        """Stop the set on behalf of a previous process that was killed during its shutdown."""
        self._drive(self._resume_stop)

    def _drive(self, begin: Callable[[], Event]) -> None:
        """Run the state machine to its end. `begin` is the method for the state NEW."""
        agent = self._agent
        while agent.state not in {State.ENDED, State.REPLACED}:
            work = {
                State.NEW: begin,
                State.JOINING: self._join,
                State.WAITING: self._wait,
                State.EVICTING: self._evict,
                State.CLAIMING: self._holder.claim,
                State.STARTING: self._holder.start,
                State.RUNNING: self._holder.run,
                State.RESTARTING: self._holder.restart,
                State.HELD: self._maintain,
                State.STOPPING: self._stop,
                State.ENDING: self._end,
            }[agent.state]
            reason = ""
            try:
                event = work()
            except Interrupt as interrupt:
                self._interrupt = interrupt
                event = interrupt.event
                reason = str(interrupt)
                self._holder.close()
            except Failure as failure:
                self._refusal = failure
                event = Event.REFUSED
            agent.transition(event, reason)

    @property
    def _place(self) -> QueuePlace:
        assert self._tenure.place is not None
        return self._tenure.place

    # ---- NEW

    def _admit(self, problem: Failure | None) -> Event:
        """Discover the set and take over from the previous process. Raises Failure to refuse."""
        agent = self._agent
        tenure = self._tenure
        if tenure.may_be_running:
            tenure.become_ready()  # from here on, systemd's watchdog replaces a frozen agent
            self._resume()
        else:
            tenure.stopped()
        verdict = agent.find_set(self._resume_and_wait)
        is_running = bool(agent.find_remains(self._resume_and_wait))
        if not is_running and not tenure.hold:
            tenure.stopped()
        was_holder = tenure.position.is_guard_open
        refusal = verdict.refusal or problem
        if refusal is None and not is_running:
            agent.update_blockers(agent.wait)
            refusal = agent.blockers.refusal
        if is_running and not was_holder:
            tenure.mark_unconfirmed(CONFIRM_TIMEOUT_S if refusal is None else REFUSED_KILL_S)
        # A refusal does not stop a set in maintenance mode. A holder also continues, as long as the
        # start guard keeps its set safe.
        is_guarded = verdict.can_continue or verdict.refusal is None
        may_continue = bool(tenure.hold) or (was_holder and is_guarded)
        if refusal is not None and not may_continue:
            raise refusal
        agent.warn(refusal)
        self._host.turns.release(RELOAD)
        return Event.ADMITTED

    def _resume_stop(self) -> Event:
        self._host.request_exit()  # the previous process received the signal
        if self._tenure.may_be_running:
            self._resume()
            self._agent.find_set(self._agent.wait)
        return Event.TERMINATED

    def _resume(self) -> None:
        """Resume the previous process's lease. This comes first, because nothing is renewing it."""
        if self._tenure.lease:
            with suppress(CallFailed):
                self._tenure.join(self._agent.queue_status)

    def _resume_and_wait(self) -> None:
        """Retry resuming the lease while waiting for systemd, which may take longer than the TTL.
        The first attempt fails if the node is restarting."""
        if self._tenure.may_be_running and self._tenure.position.claim is Claim.INHERITED:
            self._resume()
        self._agent.wait()

    # ---- JOINING

    def _join(self) -> Event:
        """Join the queue, retrying until that succeeds. Raises Failure for invalid settings."""
        agent = self._agent
        tenure = self._tenure
        while not self._host.must_exit:
            tenure.renew()
            if tenure.must_stop:
                self._host.report_status(f"stopping {self._name}: cannot confirm the lock")
                return Event.INTRUDED
            if self._try_to_join():
                self._holder = HolderStates(agent)
                return Event.HOLD_SAVED if tenure.hold else Event.JOINED
            agent.reload_if_requested()
            agent.wait()
            self._poll_set()
            self._holder.isolation.release_old_claim()
        return Event.TERMINATED

    def _try_to_join(self) -> bool:
        """Request the lock once, and return whether this host has a place in the queue."""
        try:
            if self._has_lost_lock:
                self._holder.switchover.dequeue_all()  # before `join` revokes the old lease
                self._has_lost_lock = False
            self._tenure.join(self._agent.queue_status)
        except Invalid as error:
            raise Failure(f"{path_of(self._name)}: {error}", ExitCode.USAGE) from None
        except CallFailed as error:
            self._host.report_status(f"cannot request the lock: {error}")
        self._tenure.become_ready()  # the lock may take long, and must not delay the boot
        return self._tenure.place is not None

    def _poll_set(self) -> None:
        """Follow changes of the set while this host lacks the lock. If a unit was started despite
        the guard, require an immediate stop."""
        agent = self._agent
        if not self._tenure.may_be_running or self._tenure.hold:
            agent.refresh(agent.wait)
        if not self._tenure.may_be_running and agent.runner.was_started():
            self._tenure.mark_unconfirmed()

    # ---- WAITING and EVICTING

    def _wait(self) -> Event:
        """Stand by until this host may use the lock, must stop its set, or must leave the queue."""
        agent = self._agent
        tenure = self._tenure
        place = self._place
        failback = Failback(agent.queue, self._host)
        recovery = StandbyRecovery(agent)
        reported_position = None
        placed_by = self._host.now() + START_S
        while True:
            if (lost := tenure.renew()) is not None:
                raise Interrupt(Event.LOST, f"lost its place in the queue: {lost.reason}")
            if self._host.must_exit:
                raise Interrupt(Event.TERMINATED, "leaving the queue: the agent is stopping")
            if not tenure.has_lock and place.is_behind_holder and agent.poll_requests(place):
                agent.poll_hold(place)
            if tenure.hold:
                return Event.HOLD_SAVED
            keeps_lock_unused = tenure.has_lock
            if tenure.has_lock and not self._must_stay_stopped():
                return self._accept_lock()
            self._poll_set()
            if tenure.must_stop or (tenure.may_be_running and place.is_behind_holder):
                self._host.report_status(f"stopping {self._name}: {self._describe_holder()}")
                tenure.mark_unconfirmed()
                return Event.INTRUDED
            if not tenure.may_be_running and tenure.margins != tenure.wanted:
                ttl_s = tenure.wanted.ttl_s
                raise Interrupt(Event.LOST, f"rejoining the queue with a TTL of {ttl_s:g} s")
            if not keeps_lock_unused and place.waiting != reported_position:
                reported_position = place.waiting
                self._host.report_status(self._describe_holder())
            agent.reload_if_requested()
            self._leave_if_unplaced(placed_by)
            recovery.poll(place)
            self._stand_by(failback, keeps_lock_unused=keeps_lock_unused)

    def _must_stay_stopped(self) -> bool:
        """Return whether `raftctl units stop` keeps this host from using the lock that it has.

        A set that is running here is left to the holder's states, which stop it cleanly."""
        request = self._agent.stop_request
        if self._tenure.may_be_running or not request.forbids_start(self._tenure.lease):
            return False
        reason = request.description if request.exists else "the node does not respond"
        self._host.report_status(f"not starting {self._name}: {reason}")
        return True

    def _leave_if_unplaced(self, placed_by: float) -> None:
        """Give up a lease that blocks a standby, because the local node cannot write. Such a node
        renews the lease of a former holder, but cannot confirm its lock to the new agent process.
        It also does not learn that an administrator has started a stopped set."""
        is_unplaced = not self._place.is_behind_holder and self._host.now() >= placed_by
        if not is_unplaced or self._tenure.may_be_running:
            return
        isolation = self._holder.isolation
        if isolation.is_isolated() and isolation.poll_standby():
            raise Interrupt(Event.LOST, "releasing the lock: this node cannot write", CANNOT_WRITE)

    def _accept_lock(self) -> Event:
        """Return GRANTED, unless this process has already begun to kill the set. It completes that
        stop first, because the holder's states would count the kill as a failure of the set."""
        if self._tenure.is_stopping:
            self._host.report_status(f"stopping {self._name}: did not confirm the lock in time")
            return Event.INTRUDED
        return Event.GRANTED

    def _stand_by(self, failback: Failback, *, keeps_lock_unused: bool) -> None:
        """Publish this host's status and report, and wait briefly for the lock or for a start."""
        agent = self._agent
        place = self._place
        is_stopped = keeps_lock_unused and agent.stop_request.exists
        is_standby = place.is_behind_holder or is_stopped
        if is_standby:
            agent.update_blockers(agent.wait)
        agent.poll_commands()
        shows_stop = is_stopped and agent.queue_status == QueueStatus.WAITS
        agent.publish_status(QueueStatus.STOPPED if shows_stop else agent.queue_status)
        if is_standby:
            reason = f"{place.waiting or 0} ahead in the queue (own status: {agent.queue_status})"
            self._host.debug(f"not taking the set: {reason}", "decision")
            is_broken = agent.eligibility.is_broken
            if agent.preflight is not None:
                agent.preflight.poll()
                is_broken = is_broken or bool(agent.preflight.failure)
            agent.report()
            agent.recorded.register()
            failback.poll(place, is_broken=is_broken)
        self._tenure.feed()
        is_urgent = agent.standby_check is not None or agent.notifications.is_busy or not is_standby
        self._finish_handover()
        if self._host.turns.has(MOVE):
            seconds = HANDOVER_S
        elif is_urgent:
            seconds = STEP_S
        else:
            seconds = POLL_S
        seconds = self._tenure.limit_wait(seconds)
        with suppress(LeaseLost):  # `renew` reports it
            if keeps_lock_unused:
                place.wait_for_loss(seconds)
            else:
                place.wait_for_lock(seconds)
        self._host.pause(0)

    def _finish_handover(self) -> None:
        """End the MOVE turn when the next holder has started the set, or has failed to."""
        turns = self._host.turns
        if not turns.has(MOVE):
            return
        with suppress(CallFailed):
            candidates = self._agent.queue.candidates()
            # A holder keeps the status WAITS until its start is complete.
            if candidates and candidates[0].status is not QueueStatus.WAITS:
                turns.release(MOVE)

    def _describe_holder(self) -> str:
        """Name the host that has the lock. The text stays until the queue advances, so it says
        nothing about the set, which may be starting, stopped or failing on that host."""
        if not self._place.is_behind_holder:
            return "the lock is not confirmed"
        with suppress(CallFailed):
            if candidates := self._agent.queue.candidates():
                return f"{candidates[0].node} has the lock for {self._name}"
        return f"waiting for the lock for {self._name}"

    def _evict(self) -> Event:
        self._agent.stop()
        return Event.STOPPED

    # ---- HELD

    def _maintain(self) -> Event:
        """Report the set's state, without starting or stopping it, until maintenance mode ends."""
        agent = self._agent
        tenure = self._tenure
        place = self._place
        self._host.report_status(
            f"{self._name} is in maintenance mode until you run `raftctl units resume {self._name}`"
        )
        while not self._host.must_exit:
            if not tenure.hold:
                if agent.service_check is not None:
                    agent.service_check.reset(self._host.now())
                return Event.HOLD_ENDED
            if tenure.renew() is not None:
                tenure.release()
                return Event.LOST
            agent.refresh(agent.wait)
            polled_at = self._host.now()
            agent.watch(agent.wait)
            if agent.runner.is_up:
                agent.saw_up(polled_at)
            else:
                agent.saw_down()
            agent.poll_commands()
            agent.publish_status(
                QueueStatus.HELD if agent.runner.is_up else QueueStatus.HELD_STOPPED
            )
            agent.report()
            agent.poll_hold(place)
            agent.reload_if_requested()
            tenure.pause()
        return Event.TERMINATED

    # ---- STOPPING and ENDING

    def _stop(self) -> Event:
        """Stop the set, release the claim, record the reason, and only then release the lock."""
        why = self._interrupt
        self._host.report_status(str(why))
        if why.event is Event.TERMINATED:  # The set can keep serving during these calls.
            self._skip_unready_standbys()
        # Without this limit, the set is killed only if the lease is about to expire.
        kill_after_s = self._tenure.margins.stop_time_s if why.event in URGENT else math.inf
        self._agent.stop(kill_after_s)
        self._agent.release_claim(self._agent.wait)
        self._holder.record(why)
        if why.event in FAILURES or why.reason in {QueueStatus.AILING, WAS_STOPPED}:
            self._skip_unready_standbys()  # not earlier, because a failed set must stop first
        self._has_lost_lock = why.event is Event.LOST and self._tenure.has_lock
        self._tenure.release()
        self._agent.notify()
        if self._holder.is_flap:
            flapping.record(self._agent.queue)
        return Event.STOPPED

    def _skip_unready_standbys(self) -> None:
        if self._tenure.has_lock:
            with suppress(CallFailed):
                self._holder.switchover.dequeue_unready()

    def _release_claim(self) -> None:
        """Release a claim that a previous process has left. No later agent may exist to do so."""
        if self._agent.runner.units:  # Otherwise, the set has not been examined.
            self._agent.recorded.poll(is_urgent=True)
            self._agent.release_claim(self._agent.wait)

    def _end(self) -> Event:
        """Stop the set unless it is held, release the lease, and wait for the notify command."""
        tenure = self._tenure
        if self._refusal is not None and tenure.may_be_running:
            self._host.log(f"stopping {self._name}: it must not run without the lock")
        if not tenure.hold:
            self._agent.stop()
            self._release_claim()
        tenure.release()
        self._agent.notify()
        while self._agent.notifications.is_busy:
            tenure.pause()
            self._agent.notifications.poll()
        self._is_elected = self._agent.files.retire()
        return Event.STOPPED
