"""`Clearance`: what the holder of the lock still needs before it may start the set."""

from __future__ import annotations

import math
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
from raftd.workloads.status import QueueStatus

BLOCKED_S = 3.0
"""After this time, a host that cannot start looks for a standby that could run the set instead."""
RECORD_S = 5.0
"""A set without data starts anyway if its holder cannot be recorded within this time."""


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
        self._record_by = math.inf
        """When a set without data stops waiting for the write of its claim."""
        self._has_read_uuids = True
        """False if a shared disk cannot be identified until its storage helpers have run."""
        self._claimed: tuple[str, ...] | None = ()
        """The other locks that this host has acquired. None while it waits for any of them."""

    def obtain(self) -> None:
        """Wait until this host is eligible, has all locks, and has committed its claim."""
        blocked_at = self._host.now() + BLOCKED_S
        while not (self._prepare_start() and self.claim_locks() and self._confirm_record()):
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
            awaits_check=QueueStatus.of(agent.queue_status) is QueueStatus.UNFIT
            and not agent.is_last_resort,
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

    def _confirm_record(self) -> bool:
        """Commit this host's claim, and return False if that fails or the record forbids a start.
        A set that is partly running waits, because it must not be stopped for this."""
        agent = self._agent
        runner = self._runner
        if agent.is_running and runner.is_up:
            return True
        if disks_in(runner.members) or runner.mounts.required:
            runner.update(self._wait)
            if runner.has_lost_a_mount:
                agent.warn(agent.find_set(self._wait).refusal)
                # `check_files` would miss the edit, because systemd was not reloaded.
                self._blockers.read_units(self._wait)
        self._has_read_uuids = agent.is_running or agent.uuids.read_now(self._wait)
        reason = self._try_to_claim_data()
        if not reason:
            # If the set has just changed, its locks must be claimed again first.
            return runner.other_locks == self._claimed
        self._host.report_status(f"not starting {self._name}: {reason}")
        if agent.is_running:
            agent.watch(self._wait)
        return False

    def _try_to_claim_data(self) -> str:
        try:
            return self._claim_data()
        except CallFailed as error:
            return f"cannot read or write the set's record: {error}"

    def _claim_data(self) -> str:
        """Read the record, and commit the claim. Return why the set must not start, or an empty
        string. Raises CallFailed."""
        recorded = self._agent.recorded
        recorded.read()
        vetoes = recorded.lacking_storage if self._agent.is_running else recorded.vetoes
        if vetoes:
            return vetoes[0]
        # The old cluster may have returned since the node granted this lease.
        if not self._agent.is_running and (old_cluster := self._queue.old_cluster()):
            return old_cluster
        if self._tenure.margins.only_addresses and not recorded.record.needs.local_data:
            return ""  # Clients need not wait for this write: `RecordedSet.update` follows.
        self._record_by = min(self._record_by, self._host.now() + RECORD_S)
        if self._host.now() >= self._record_by and not recorded.needs_claim:
            return ""
        return "" if recorded.confirm() else "its record or its lock has just changed"

    def verify_disks(self) -> None:
        """Mount the shared disks that could not be identified before, such as LVM or LUKS volumes,
        and make sure that they have the set's data. Call this with an open guard, before the start.
        """
        agent = self._agent
        if self._has_read_uuids or not self._runner.mounts.disks:
            return
        if not self._runner.mount_disks(self._wait):
            failure = f"could not start ({self._runner.describe_failed_mount(self._wait)})"
            raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)
        agent.uuids.read_now(self._wait)
        if agent.recorded.other_file_systems:
            raise Interrupt(Event.YIELDED, f"not starting {self._name}: {agent.recorded.vetoes[0]}")
        # Without the UUID, the record could not veto a host that has another file system.
        if agent.recorded.has_unrecorded_uuids and (reason := self._try_to_claim_data()):
            raise Interrupt(Event.YIELDED, f"not starting {self._name}: {reason}")

    def _yield_to_last_resort(self) -> None:
        """Yield to a standby whose only fault is a failing check that is not required. The ranking
        puts such a host last, although it could run the set and this host cannot."""
        check = self._agent.standby_check
        if check is None or check.settings.required or self._tenure.may_be_running:
            return
        with suppress(CallFailed):
            if has_standby(self._queue.candidates(), QueueStatus.UNFIT):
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
            if standby.status is QueueStatus.WAITS and not needs_lock:
                failure = f"could not start (another set has {lock})"
                raise Interrupt(Event.FAILED, f"{self._name} {failure}", failure)

    def claim_locks(self) -> bool:
        """Queue for the locks of the set's other units, and return whether this host has them all.

        The locks of bare IPs come last, as with agents of 0.7.0. If one agent queued for all locks
        together, it could get an IP while another gets the unit, and both would wait forever."""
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
        if any(candidate.status is QueueStatus.PART for candidate in self._queue.candidates()):
            raise Interrupt(Event.YIELDED, queue_status)


def _blocked_by(lock: str, holder: Candidate) -> str:
    queue_status = f"{QueueStatus.BLOCKED}{lock}, which {holder.node} has"
    if is_ip_lock(lock):
        queue_status += (
            f" with another prefix length in {holder.state.removeprefix(QueueStatus.PART)}"
        )
    return queue_status
