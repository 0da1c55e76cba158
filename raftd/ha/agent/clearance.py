"""`Clearance`: what the holder of the lock still needs before it may start the set."""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.decisions import Start, decide_start, has_standby
from raftd.ha.agent.states import Event, Interrupt
from raftd.ha.base.wait import Wait
from raftd.ha.systemd.unit import ADDRESS
from raftd.ha.systemd.unit_set import disks_in, is_ip_lock, lock_names
from raftd.workloads.agents import Report
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

BLOCKED_S = 3.0
"""After this time, a host that cannot start looks for a standby that could run the set instead."""


class Clearance:
    """Its methods raise Interrupt if this host must give the lock up."""

    def __init__(self, agent: Agent, wait: Wait) -> None:
        self._agent = agent
        self._wait = wait
        self._name = agent.name
        self._host = agent.host
        self._tenure = agent.tenure
        self._queue = agent.queue
        self._runner = agent.runner
        self._blockers = agent.blockers
        self.queue_status = ""
        """The status to publish after another set was found to have one of the locks."""
        self._foreign_lock = ""
        """The lock for which `queue_status` was last set."""
        self._claimed: tuple[str, ...] | None = ()
        """The other locks that this host has acquired. None while it waits for any of them."""

    def obtain(self) -> None:
        """Wait until this host is eligible, has all locks, and has recorded the set's disks."""
        blocked_at = self._host.now() + BLOCKED_S
        while not (self._prepare_start() and self.claim_locks() and self._confirm_disks()):
            if self._host.now() >= blocked_at:
                self._yield_to_last_resort()
                self._yield_to_unblocked_standby()
            self._wait()
            self._agent.report()
            self._agent.refresh(self._wait)

    def _prepare_start(self) -> bool:
        """Update the blockers, and act on what prevents a start. Return True if nothing does."""
        agent = self._agent
        agent.update_blockers(self._wait, has_lock=True)
        decision = decide_start(
            is_running=agent.is_running,
            has_veto=bool(self._blockers.veto),
            lacks_fence=agent.fences and not self._tenure.margins.fences,
            awaits_check=Status.of(agent.queue_status) is Status.UNFIT and not agent.is_last_resort,
            backs_off=agent.eligibility.is_backing_off(self._host.now()),
        )
        self._host.debug(decision.value, "decision")
        match decision:
            case Start.ALLOWED:
                return agent.is_running or self._blockers.hold.permits_start
            case Start.VETOED:
                self._host.report_status(f"not starting {self._name}: {self._blockers.veto}")
                agent.stop()  # a hold has left the guard open
            case Start.NEEDS_FENCED_LEASE:
                message = "rejoining the queue with a lease that supports fencing"
                raise Interrupt(Event.YIELDED, message)
            case Start.AWAITS_CHECK:
                self._host.report_status(f"not starting {self._name} until its health check passes")
        self.queue_status = ""
        return False

    def _confirm_disks(self) -> bool:
        """Record the set's disks, and return False if a unit would start without a recorded disk.
        A set that is partly running waits, because it must not be stopped for this."""
        agent = self._agent
        runner = self._runner
        if agent.is_running and runner.is_up:
            return True
        if disks_in(runner.members):
            runner.update(self._wait)
            if runner.has_lost_a_mount:
                agent.warn(agent.find_set(self._wait).refusal)
        try:
            if self._blockers.disks.confirm():
                # If the set has just changed, its locks must be claimed again first.
                return runner.other_locks == self._claimed
            reason = self._blockers.disks.vetoes[0]
        except CallFailed as error:
            reason = f"cannot read or write the record of its disks: {error}"
        self._host.report_status(f"not starting {self._name}: {reason}")
        if agent.is_running:
            agent.watch(self._wait)
        return False

    def _yield_to_last_resort(self) -> None:
        """Yield to a standby whose only fault is a failing check that is not required. The ranking
        puts such a host last, although it could run the set and this host cannot."""
        check = self._agent.standby_check
        if check is None or check.settings.required or self._tenure.may_be_running:
            return
        with suppress(CallFailed):
            if has_standby(self._queue.candidates(), Status.UNFIT):
                message = f"releasing the lock: this host cannot start {self._name} now"
                raise Interrupt(Event.YIELDED, message)

    def _yield_to_unblocked_standby(self) -> None:
        """Fail the start if another set has a lock that a standby's set does not need. That happens
        if this host has missed a change, and would otherwise keep the whole set down."""
        lock = self._foreign_lock
        if not self.queue_status or not lock.startswith(ADDRESS):
            return
        try:
            reports = self._queue.reports()
            standbys = self._queue.candidates()[1:]
        except CallFailed:
            return
        for standby in standbys:
            units = reports.get(standby.lease, Report()).units
            if not units:  # the standby's set is unknown
                continue
            needs_lock = any(lock in lock_names(unit) for unit in units)
            if standby.status is Status.WAITS and not needs_lock:
                failure = f"could not start (another set has {lock})"
                raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)

    def claim_locks(self) -> bool:
        """Queue for the locks of the set's other units, and return whether this host has them all.

        The locks of bare IPs come last. Otherwise a blocked set would take them ahead of a running
        set whose agent has not been upgraded yet, and would displace that set after the upgrade."""
        other_locks = self._runner.other_locks
        if other_locks == self._claimed:
            return True
        self._claimed = None
        unit_locks = [lock for lock in other_locks if not is_ip_lock(lock)]
        ip_locks = [lock for lock in other_locks if is_ip_lock(lock)]
        with suppress(CallFailed):
            if self._claim(unit_locks) and self._claim(ip_locks):
                self._claimed = other_locks
        return other_locks == self._claimed

    def _claim(self, locks: list[str]) -> bool:
        """Queue for these locks, and return whether this host has them all. Raises CallFailed."""
        ahead_by_lock = self._queue.claim(self._tenure.lease, locks)
        own_hold = self._agent.maintenance_mode.lease
        for lock, ahead in ahead_by_lock.items():
            rivals = [candidate for candidate in ahead if candidate.lease != own_hold]
            if rivals:
                self._handle_lock_conflict(lock, rivals[0])
                return False
        return True

    def _handle_lock_conflict(self, lock: str, holder: Candidate) -> None:
        """Report that another set has a lock. Raise Interrupt unless this host may wait for it."""
        queue_status = _blocked_by(lock, holder)
        self._foreign_lock = lock
        self.queue_status = queue_status
        self._host.report_status(queue_status)
        if self._tenure.may_be_running:
            message = f"stopping {self._name}: it {queue_status}"
            raise Interrupt(Event.DISPLACED, message, queue_status)
        # If another set waits for this host's lock, the two could deadlock.
        if any(candidate.status is Status.PART for candidate in self._queue.candidates()):
            raise Interrupt(Event.YIELDED, queue_status)


def _blocked_by(lock: str, holder: Candidate) -> str:
    queue_status = f"{Status.BLOCKED}{lock}, which {holder.node} has"
    if is_ip_lock(lock):
        queue_status += f" with another prefix length in {holder.state.removeprefix(Status.PART)}"
    return queue_status
