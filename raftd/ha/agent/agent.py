"""`Agent`: the components of one agent process, and the operations that its states share."""

from __future__ import annotations

import math
from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from raftd.errors import CallFailed
from raftd.ha.agent import valid_settings
from raftd.ha.agent.call_log import CallLog
from raftd.ha.agent.check_history import CheckHistory
from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.former_locks import FormerLocks
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.maintenance_mode import MaintenanceMode
from raftd.ha.agent.own_setup import OwnSetup
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.recorded_set import RecordedSet
from raftd.ha.agent.reporting import Reporting
from raftd.ha.agent.run_log import RunLog
from raftd.ha.agent.shared_queries import SharedQueries
from raftd.ha.agent.start_blockers import StartBlockers
from raftd.ha.agent.states import Event, Interrupt, State, after
from raftd.ha.agent.stop_request import StopRequest
from raftd.ha.agent.tenure import STEP_S, Tenure
from raftd.ha.agent.uptime import Uptime
from raftd.ha.base.background import PeriodicTask
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import text_of
from raftd.ha.base.text import clean
from raftd.ha.base.wait import Wait
from raftd.ha.local.admission import Verdict
from raftd.ha.local.check import Check
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.notifications import STOP, Notifications
from raftd.ha.local.preflight import load_preflight
from raftd.ha.local.runner import Runner
from raftd.ha.local.settings import Settings
from raftd.ha.local.shared_disks import SharedDisks
from raftd.ha.local.stopper import Stopper
from raftd.ha.local.turns import RELOAD
from raftd.ha.local.uuids import Uuids
from raftd.ha.systemd.mounts import mount_point
from raftd.ha.systemd.unit import ADDRESS
from raftd.workloads.agents import Report
from raftd.workloads.fact_codes import AgentFact, Code
from raftd.workloads.services import FAILED_CHECK
from raftd.workloads.set_records import RecordCopy
from raftd.workloads.status import QueueStatus

POLL_S = 1.0
"""How often the agent polls for changes that administrators have made."""
PERSIST_S = 5.0
"""How often the saved settings are compared with those in use."""
STUCK_S = 5.0
"""The other hosts are told about a unit that still runs this long after an attempt to stop it."""


class Agent:
    """The long-lived components and shared operations that `Election` and `HolderStates` use."""

    def __init__(self, settings: Settings, queue: Queue, host: Host, files: Files) -> None:
        self.name = queue.unit
        self.queue = queue
        self.host = host
        self.files = files
        self.tenure = Tenure(settings, queue, host, files)
        self.runner = Runner(self.name, host, files, fences=settings.margins.fences)
        self._stopper = Stopper(self.runner, host)
        self._calls = CallLog(host)
        queue.observe_calls(self._calls.record)
        self._queries = SharedQueries(queue, host, files)
        self.maintenance_mode = MaintenanceMode(queue, self.tenure)
        self.stop_request = StopRequest(queue)
        self.eligibility = Eligibility()
        self.history = CheckHistory(settings, queue, files)
        self.crash_limit = settings.crashes
        self.blockers = StartBlockers(self.runner, queue, host, files)
        self.state = State.NEW
        """The current state. Only `Election` causes a `transition`."""
        self.fences = settings.margins.fences
        """The settings ask for fencing. `tenure.is_fenced` tells whether the fence is armed."""
        self.notifications = Notifications(self.name, settings, host, files)
        self._reporting = Reporting(settings, self.tenure, queue, host, files)
        self.run_log = RunLog(self.tenure, queue, host)
        self.uuids = Uuids(self.runner, host, files)
        self._machine = files.machine_id()
        self._own = OwnSetup(
            settings, self.runner, self.blockers, self._reporting.inspection, self.uuids
        )
        self.recorded = RecordedSet(
            self._own, self.tenure, queue, host, self._machine, files.record_copy()
        )
        self._persisting = PeriodicTask(host.etc, PERSIST_S, None)
        self._check = None if settings.check is None else Check(settings.check, host, files)
        self.standby_check: Check | None = None
        """The health check, if it runs on every host. A host on which it fails is not eligible."""
        self.service_check = self._check
        """The health check, if it runs only while the set runs here. Its failure stops the set.
        At most one of the two checks is set: see `find_set`."""
        self.preflight = load_preflight(settings.preflight, host, files)
        self._former_locks = FormerLocks(queue, self._stopper)
        self._warning = ""
        """The last refusal that `warn` was given, so that each refusal is logged only once."""
        self._set_warning: AgentFact | None = None
        """The warning of the last verdict, for the agent's report."""
        self._refresh_at = 0.0
        """When the unit files are next examined."""
        self._list_at = 0.0
        """When systemd's list of units is next examined."""
        self._is_reloading = False
        """The reload has been logged, and the files that the successor needs are being read."""
        self._awaited_notify = False
        """The reload has waited for a notify command, and must not clear its failure."""
        if self.fences or self.tenure.is_fenced:
            host.raise_priority()
        queue.limit_calls(self.tenure.prepare_call, self._during_call)

    def _during_call(self) -> float:
        """Keep the lease and the health check going while a call waits for the node. Without a
        leader, the agent spends most of its time in calls. Return the seconds until the next
        repetition."""
        interval_s = self.tenure.keep_alive()
        if self.state is State.RUNNING and self._check is not None and self.tenure.is_fresh:
            self._check.poll()
        return interval_s

    @property
    def uptime(self) -> Uptime:
        return self._reporting.uptime

    @property
    def is_running(self) -> bool:
        """Whether the set has been started here, possibly by the previous agent process."""
        return self.tenure.may_be_running and not self.runner.root.has_ended

    @property
    def queue_status(self) -> str:
        """The status that this host publishes in the queue, unless `HolderStates` sets it."""
        check = self.standby_check
        if self.tenure.may_be_running and self.runner.root.is_active:
            return QueueStatus.AILING if check is not None and check.failure else QueueStatus.RUNS
        veto = self.blockers.veto
        if check is not None and (check.failure or not check.has_passed) and not veto:
            return QueueStatus.UNFIT
        return self.eligibility.status(self.host.now(), self.blockers.found, veto)

    @property
    def is_last_resort(self) -> bool:
        """Whether this host may start the set although its health check fails."""
        check = self.standby_check
        return check is not None and not check.settings.required and bool(check.obstacle)

    def transition(self, event: Event, reason: str) -> None:
        old = self.state
        self.state = after(old, event)
        self.host.debug(f"{old.name} -> {self.state.name} on {event.name}: {reason or event.value}")
        if self.state in {State.STOPPING, State.EVICTING}:
            self.saw_down()
        if self.preflight is not None:
            if old is State.WAITING:  # The command must not compete with a start of the set.
                self.preflight.suspend()
            if self.state is State.STARTING:  # The start supersedes the command's result.
                self.preflight.reset()

    @property
    def _active_check(self) -> Check | None:
        """The health check, if it runs in the current state."""
        return self.standby_check if self.state in {State.HELD, State.WAITING} else self._check

    def saw_up(self, time: float) -> None:
        """Note for the next report that all units were up at `time`."""
        self.uptime.saw_up(time, self._active_check)

    def saw_down(self) -> None:
        """Note for the next report that the set is out of service."""
        self.uptime.saw_down(self._active_check)

    def set_eligibility(self, eligibility: Eligibility) -> None:
        self.eligibility = eligibility

    def set_offered(self, *, is_offered: bool) -> None:
        self.set_eligibility(self.eligibility._replace(is_offered=is_offered))

    def follow_reset(self) -> bool:
        """Forget this host's failures and return True if `raftctl units reset-failed` has replaced
        its status in the queue. Call this before that entry is overwritten or given up."""
        place = self.tenure.place
        if place is None or place.is_state_in_doubt or self.tenure.may_be_running:
            return False
        # Just after a reload, the previous process has published what this one has inherited.
        published = place.state or self.queue_status
        if QueueStatus.of(published) not in {QueueStatus.BROKEN, QueueStatus.FAILED}:
            return False
        try:
            # A stale read may lack this agent's own last write, so the reset is confirmed.
            for stale in (True, False):
                if not self.queue.is_listed_as_eligible(place, stale=stale):
                    return False
        except CallFailed:
            return False
        self.host.log("an administrator reset the failure state of this host")
        self.set_eligibility(Eligibility())
        place.set_state(QueueStatus.WAITS)
        return True

    def publish_status(self, queue_status: str) -> None:
        """Publish this host's status in the queue. If the write fails, the next call retries it."""
        self.host.debug(f"state {self.state.name}, status in the queue: {queue_status}", "status")
        place = self.tenure.place
        if place is not None and (place.state != queue_status or place.is_state_in_doubt):
            if self.follow_reset():
                queue_status = self.queue_status
            with suppress(CallFailed):
                self.queue.publish_status(place, queue_status)

    def report(self, failure: str = "") -> None:
        """Publish the agent's report and the set's record if they have changed, and save the
        settings and the record's copy if that is due."""
        self.uuids.poll()
        is_supervised = self.state in {State.RUNNING, State.RESTARTING, State.HELD}
        if is_supervised and self.is_running:
            self.recorded.update()
        own_disks = self.recorded.other_file_systems if self.state is State.WAITING else ()
        has_failed_check = self.eligibility.failure.startswith(FAILED_CHECK)
        facts = [AgentFact(Code.NOTIFY_FAILED, self.notifications.failure)]
        if self._set_warning is not None:
            facts.append(self._set_warning)
        known = Report(
            failure=failure,
            facts=tuple(facts),
            failed_jobs=self.runner.failed_jobs if self.is_running else (),
            awaited_holder=self.blockers.hold.awaited,
            check_series=self.history.last.series,
            missed_grace=self.history.last.missed_grace and has_failed_check,
            obstacles=tuple(self.recorded.lacking_mounts),
            local_data=tuple(map(mount_point, own_disks)),
            machine=self._machine,
            outside_mounts=self.shared_disks.outside_mounts if self.state is State.RUNNING else (),
            hazards=self._own.hazards,
        )
        if self.preflight is not None and self.state is State.WAITING:
            known = self.preflight.add_to(known)
        self._reporting.publish(self.state, self.runner, self.blockers, self._active_check, known)
        if self.state is not State.STOPPING:
            self.run_log.flush()
        # In these states, the node has granted a lease, and has therefore accepted the settings.
        if self.state in {State.WAITING, State.RUNNING, State.HELD}:
            self._persisting.poll(self.host.now(), partial(self._persist, self.recorded.copy))

    def _persist(self, copy: RecordCopy | None) -> None:
        """Save what the next boot needs. This accesses the disk. Raises OSError."""
        valid_settings.persist(self.name, self.files)
        self.files.save_record_copy(copy)

    def update_blockers(self, wait: Wait, *, has_lock: bool = False) -> None:
        """Update the blockers and log new ones. Forget the failures that a repair explains."""
        blockers = self.blockers
        old_blockers = blockers.found
        old_links = blockers.links
        if (place := self.tenure.place) is not None:
            blockers.hold.poll(place, is_requested=self._queries.has_hold and not has_lock)
        if self.is_running:
            blockers.clear()
            return
        blockers.check_files(wait)  # The vetoes depend on what this finds.
        recorded = self.recorded
        if recorded.poll(is_urgent=bool(recorded.vetoes)):
            self.release_claim(wait)
        vetoes = recorded.vetoes
        addresses = recorded.lacking_addresses
        blockers.poll(wait, vetoes, addresses, fences=self.fences, has_lock=has_lock)
        for blocker in blockers.found:
            if blocker not in old_blockers:
                self.host.log(f"<4>cannot start {self.name}: {blocker}")

        # A link that returns ends the back-off, but does not show that a broken host was repaired.
        if old_links and not blockers.links:
            self.set_eligibility(self.eligibility._replace(retry_delay_s=0.0, retry_at=0.0))
        # Any other blocker, such as a missing unit or program, explains the earlier failures.
        old_faults = set(old_blockers) - set(old_links)
        faults = set(blockers.found) - set(blockers.links)
        if old_faults and not faults:
            self.set_eligibility(Eligibility())

    def find_remains(self, wait: Wait) -> list[str]:
        """Return the units of the set that are running when this process starts. After a stop that
        the previous process has not completed, that includes the disks that are still in use."""
        remains = self.runner.remaining()
        if not remains and self.tenure.may_be_running:
            return self.shared_disks.still_mounted(wait)
        return remains

    @property
    def shared_disks(self) -> SharedDisks:
        return self._stopper.disks

    def may_release_claim(self, wait: Wait) -> bool:
        """Return whether this host has a claim whose hazards have ended."""
        if self.tenure.may_be_running or self.tenure.hold or not self.recorded.has_unreleased_claim:
            return False
        return self.shared_disks.are_unused(wait)

    def release_claim(self, wait: Wait) -> None:
        """Let other hosts use the set's disks, if this host no longer does."""
        if self.may_release_claim(wait):
            with suppress(CallFailed):
                self.recorded.release()

    def poll_commands(self) -> None:
        """Advance the notify command, and the health check if it runs on every host."""
        self.notify()
        if (check := self.standby_check) is not None:
            if not check.state.began_at:
                check.reset(self.runner.active_at)
            check.poll()

    def notify(self) -> None:
        """Queue the notification of a stop, and advance the notify command unless a stop is due."""
        if not self.tenure.may_be_running:
            self.notifications.add(STOP, self.queue.node)
        if self.tenure.is_suspended or not self.tenure.must_stop:
            self.notifications.poll()

    def poll_requests(self, place: QueuePlace) -> bool:
        """Return whether there may be a hold, a move, a stop or a drain for this host.

        While calls are failing, the agent does not use the result of another agent's query, because
        only a call of its own tells `CallLog` that the node works again."""
        return self._queries.poll_requests(place, force=self._calls.is_failing)

    def poll_hold(self, place: QueuePlace) -> None:
        """Take the next step of maintenance mode, if there is one."""
        try:
            self.maintenance_mode.advance(place, self.runner.other_locks)
        except CallFailed:
            pass  # the next call retries
        except OSError as error:
            self.host.report_status(f"cannot save the state of maintenance mode: {error}")

    def watch(self, wait: Wait, *, force: bool = False) -> bool:
        """Update the states of the units, and return whether one of them was started or stopped.

        `Runner.watch` asks systemd only if a file has changed. No file shows a stop that hangs or
        the end of a target, so a running set is also compared with systemd's list of units."""
        if self.state is not State.STARTING and self.host.now() >= self._list_at:
            self._list_at = self.host.now() + POLL_S / 2
            names = [unit.name for unit in self.runner.members]
            if self._queries.poll_units(names, wait):
                force = True
        return self.runner.watch(wait, force=force)

    def sleep_until(self, until: float) -> None:
        """Sleep until `until`, or until something happens. Poll only what can cause a failover."""
        until = min(until, self.host.now() + self.tenure.limit_wait(POLL_S))
        if self._check is not None:
            until = min(until, self._check.due)
        while (left_s := until - self.host.now()) > 0 and self.runner.is_unchanged:
            is_interrupted = self.tenure.sleep(min(left_s, STEP_S))
            if is_interrupted:
                return

    def reload_if_requested(self) -> None:
        """Raise Interrupt if `systemctl reload` is pending and can be done without a gap now.

        Nothing renews the lease until the successor has started. The agents of a host therefore
        take turns, because many that start together on one core would be too slow. For the same
        reason, the reload is postponed while a file system hangs. It also waits for the notify
        command, whose result the successor would not learn."""
        host = self.host
        if not (host.must_reload and self.tenure.is_fresh):
            return
        if self.notifications.is_busy:
            self._awaited_notify = True
            return
        if not host.turns.take(RELOAD):
            return
        if not self._is_reloading:
            self._is_reloading = True
            host.log("reloading: re-executing the agent without interrupting the service")
            host.etc.start(self._read_startup_files)
        if not (host.join_threads() and self.tenure.prepare_successor()):
            host.turns.release(RELOAD)
            return
        if self._check is not None:
            self._check.close()
        self.uuids.close()
        if not self._awaited_notify:
            self.notifications.clear_failure()
        self.runner.external.poll("")  # this ends its inspection
        raise Interrupt(Event.RELOADED)

    def _read_startup_files(self) -> object:
        """Read files that the successor needs, so that a hung file system postpones the reload."""
        return text_of(__file__), self.files.members(), self.host.settings(self.name)

    def find_set(self, wait: Wait) -> Verdict:
        """Rediscover the set, and adapt the lease margins and the health check to its units."""
        verdict = self.runner.refresh(wait)
        warning = verdict.warning
        if verdict.refusal is None and warning is not None and warning != self._set_warning:
            self.host.log(f"<4>{warning.text}")
        self._set_warning = warning
        names = [unit.name for unit in self.runner.members]
        self.tenure.update_members(names)
        if (check := self._check) is not None:
            if check.settings.runs_on_standbys(names):
                self.standby_check = check
                self.service_check = None
            else:
                self.standby_check = None
                self.service_check = check
                if not self.tenure.may_be_running:
                    check.reset()
        return verdict

    def refresh(self, wait: Wait) -> None:
        """Rediscover the set if its unit files have changed, and release its former locks."""
        if self.host.now() < self._refresh_at:
            return
        self._refresh_at = self.host.now() + POLL_S / 2
        if self.runner.poll_changes():
            self.warn(self.find_set(wait).refusal)
        if self.tenure.has_lock and not self.tenure.hold:
            with suppress(CallFailed):
                self._former_locks.release_unused(self.tenure.lease, self.runner.other_locks, wait)

    def warn(self, refusal: Failure | None) -> None:
        """Log a refusal that this process tolerates, unless it is unchanged."""
        if refusal is not None and str(refusal) != self._warning:
            self.host.log(f"<4>the agent's next start will be refused: {refusal}")
        self._warning = str(refusal)

    def wait(self, kill_at: float = math.inf) -> None:
        """Renew the lease and pause briefly. Kill the set at `kill_at`, or just before another
        host could acquire the lock."""
        self.tenure.renew()
        if self.tenure.must_kill:
            self.tenure.close_guard()
        if self.tenure.must_kill or self.host.now() >= kill_at:
            self._kill()
        self.notify()
        self.tenure.pause()

    def withdraw_addresses(self) -> bool:
        """Remove a suspended set's addresses, and return whether they are gone. Their processes do
        the same, but either side may be frozen."""
        names = [member.name for member in self.runner.members if member.name.startswith(ADDRESS)]
        return all(map(self.host.withdraw_address, names))

    def _kill(self) -> None:
        self._stopper.kill(self.tenure.margins.tick_s / 4)

    def stop(self, seconds: float = math.inf) -> None:
        """Stop the set, and return only when nothing of it is left.

        The set is killed after `seconds`, or shortly before the lease expires if that is sooner."""
        if not self.tenure.may_be_running:
            return
        self.tenure.close_guard()
        if self.service_check is not None:
            self.service_check.close()
        self._stop_units(seconds)
        self.tenure.stopped()
        if self.service_check is not None:
            self.service_check.reset()  # only now, so that the report of the stop has the failure

    def _stop_units(self, seconds: float) -> None:
        """Try to stop the units until none is left. Report those that remain after STUCK_S."""
        tenure = self.tenure
        kill_at = self.host.now() + seconds
        stuck_at = math.inf
        self._stopper.prepare_stop()
        if tenure.must_kill:  # starting systemctl may take longer than the lease has left
            self._kill()

        def wait() -> None:
            if tenure.has_lock and not tenure.must_stop:  # otherwise there may be no quorum
                self.report()
            self.wait(kill_at)

        while remaining_units := self._stopper.stop(wait):
            now = self.host.now()
            stuck_at = min(stuck_at, now + STUCK_S)
            retry_at = now
            if now >= stuck_at:
                self._report_stuck(remaining_units, wait)
                # The watchdog resets a fenced host unless the stop completes in time.
                faces_reset = tenure.must_stop and tenure.is_fenced
                retry_at += STEP_S if faces_reset else STUCK_S
            while self.host.now() <= retry_at:
                wait()

    def _report_stuck(self, units: Iterable[str], wait: Wait) -> None:
        descriptions = [self._describe_with_users(unit, wait) for unit in units]
        queue_status = QueueStatus.STUCK + " and ".join(descriptions)
        self.host.report_status(queue_status)
        if not self.tenure.must_stop:
            self.publish_status(queue_status)

    def _describe_with_users(self, unit: str, wait: Wait) -> str:
        """Return the unit's name. For a mount, add the processes that keep it busy."""
        host = self.host
        users: list[str] = []
        if unit.endswith(".mount"):
            with suppress(OSError):
                users = host.proc.call(lambda: host.users_of(mount_point(unit)), wait)
        return clean(f"{unit} (used by {', '.join(users)})") if users else unit
