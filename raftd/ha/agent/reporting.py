"""`Reporting`: keeps this agent's key under raftd/agents/ up to date. Call `publish` regularly."""

from __future__ import annotations

import os
from functools import partial
from shlex import join, quote
from typing import NamedTuple

from raftd import __version__
from raftd.boot_id import compact_boot_id
from raftd.client.values import Put
from raftd.errors import CallFailed
from raftd.ha.agent.inspection import Inspection
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.start_blockers import NO_WATCHDOG_DAEMON, StartBlockers
from raftd.ha.agent.states import State
from raftd.ha.agent.tenure import Tenure
from raftd.ha.agent.uptime import Uptime
from raftd.ha.base.background import PeriodicTask
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import ADDRESS_TTL_S, Margins
from raftd.ha.local import settings_review
from raftd.ha.local.check import Check
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.settings import Settings, path_of
from raftd.ha.systemd.unit import Unit, ip_of
from raftd.ha.systemd.unit_set import disks_in
from raftd.workloads import agents, keys
from raftd.workloads.agents import Report
from raftd.workloads.fact_codes import AgentFact, Code
from raftd.workloads.services import agent_of

POLL_S = 2.0
"""How often the settings file is read, and a failed write is retried."""
REVIEW_S = 5.0
"""How often the settings are compared with the host's other files and agents."""
HUNG_S = 10.0
"""A file system that has not responded for this long is reported."""
_PHASES = {
    State.WAITING: agents.WAITING,
    State.CLAIMING: agents.CLAIMING,
    State.STARTING: agents.STARTING,
    State.RUNNING: agents.RUNNING,
    State.RESTARTING: agents.RESTARTING,
    State.HELD: agents.HOLDING,
    State.STOPPING: agents.STOPPING,
    State.ENDING: agents.STOPPING,
}


class _Review(NamedTuple):
    facts: tuple[AgentFact, ...] = ()
    unused_files: tuple[str, ...] = ()


class Reporting:
    """Builds the agent's `Report`, and writes it when it changes. `settings` are those in use."""

    def __init__(
        self, settings: Settings, tenure: Tenure, queue: Queue, host: Host, files: Files
    ) -> None:
        self._settings = settings
        self._tenure = tenure
        self._queue = queue
        self._host = host
        self._files = files
        self._check_digest = settings_review.check_digest(settings.check)
        self._reset_ms = files.reset_ms()
        self._boot = compact_boot_id()
        self._file_check = PeriodicTask(host.etc, POLL_S, "")
        """Why the settings file differs from the settings in use, or an empty string."""
        self._review = PeriodicTask(host.etc, REVIEW_S, _Review())
        self.inspection = Inspection(queue, host)
        self.uptime = Uptime(host, tenure)
        self._reviewed_units: list[str] | None = None
        """The set's units when `_in_effect` and `_check_warning` were last determined."""
        self._in_effect: tuple[str, ...] = ()
        self._check_warning = ""
        self._published: Report | None = None
        """The report in the store, or None if it is unknown."""
        self._published_lease = 0
        """The lease under which `_published` was written."""
        self._retry_at = 0.0

    def publish(
        self,
        state: State,
        runner: Runner,
        blockers: StartBlockers,
        check: Check | None,
        known: Report,
    ) -> None:
        """Complete the `known` fields, and write the report if it has changed. `check` is None
        unless a health check runs on this host. Facts without a text are omitted."""
        place = self._tenure.place
        now = self._host.now()
        if place is None or state not in _PHASES or now < self._retry_at:
            return
        phase = _PHASES[state]
        is_running = state is State.RUNNING
        runner.external.poll(runner.root.since if is_running else "")
        file_facts = self._file_facts()
        review = self._poll_review(runner)
        facts = [*known.facts, *file_facts, *review.facts, *self._set_facts(runner)]
        if is_running:
            facts += self._changes_since_start(runner)
        check_settings = self._settings.check
        mounts = sorted(name for name in runner.units if name.endswith(".mount"))
        report = known._replace(
            phase=phase,
            units=tuple(runner.comparable),
            obstacles=(*blockers.in_files, *known.obstacles) if is_running else blockers.found,
            facts=tuple(fact for fact in facts if fact.text),
            in_effect=self._in_effect,
            unused_files=review.unused_files,
            conflicts=self._conflicts(runner),
            fence=self._fence(state, blockers),
            reset_ms=self._reset_ms,
            exclusive=check_settings is not None and check_settings.exclusive,
            boot=self._boot,
            version=__version__,
            check_digest=self._check_digest,
            disks=tuple(disks_in(runner.members)),
            mounts=tuple(mounts),
            foreign_disks=tuple(sorted(blockers.foreign_disks)),
        )
        self.inspection.poll(phase, runner)
        report = self.inspection.add_to(report)
        if check is not None:
            report = self._with_check(report, check)
            if check.failure:
                self.uptime.saw_down(check)
        if place.lease != self._published_lease or report != self._published or self.uptime.gaps:
            self._write(report, place.lease)

    def _write(self, report: Report, lease: int) -> None:
        key = keys.report_of(self._queue.unit, lease)
        value = agents.encode(self.uptime.add_to(report))
        try:
            self._queue.write(Put(key, value, lease=lease))
        except CallFailed:
            self._published = None
            self._retry_at = self._host.now() + POLL_S
            return
        self.uptime.mark_reported()
        self._published = report
        self._published_lease = lease
        # The cluster has been told about the watchdog's reset, so its record is no longer needed.
        if self._reset_ms and not self._host.etc.hangs():
            self._host.etc.start(self._files.clear_reset)

    def _conflicts(self, runner: Runner) -> tuple[tuple[str, str], ...]:
        """Return each active address that another device uses, with that device's MAC address."""
        conflicts = []
        for name, unit in runner.units.items():
            if unit.is_active and (ip := ip_of(name)):
                conflicts += [(ip, mac) for mac in self._files.conflicts(ip)]
        return tuple(conflicts)

    def _with_check(self, report: Report, check: Check) -> Report:
        """Return the report with the state of the health check."""
        # Where the set does not run, a failed probe is reported even during the grace period.
        failure = check.failure if self._tenure.may_be_running else check.obstacle
        if not failure:
            result = agents.CHECK_PASSES if check.has_passed else agents.CHECK_PENDING
            return report._replace(check=result)
        if self._published is not None and self._published.check_failure:
            # A growing age would change the report, and cause a write, at every poll.
            age_ms = self._published.last_pass_ms
        elif check.has_passed:
            age_ms = round((self._host.now() - check.state.passed_at) * 1000)
        else:
            age_ms = 0
        return report._replace(check=agents.CHECK_FAILS, check_failure=failure, last_pass_ms=age_ms)

    def _set_facts(self, runner: Runner) -> list[AgentFact]:
        """Return the facts about the set's units, storage and containers."""
        facts = [AgentFact(Code.CHECK_SKIPS_STANDBYS, self._check_warning)]
        for unit in runner.former:
            ip = ip_of(unit.name)
            if ip:
                text = (
                    f"{ip} has left the set, and disappears at the next failover: restore it with"
                    f" `raftctl units set {quote(self._queue.unit)} --address ADDRESS/PREFIX`, or,"
                    f" if no client uses it any more, run `systemctl stop {quote(unit.name)}`"
                )
                facts.append(AgentFact(Code.ADDRESS_LEFT, text))
        facts += [AgentFact(Code.SHARED_HELPER, text) for text in runner.storage.warnings]
        facts += [AgentFact(Code.UNPROTECTED, text) for text in runner.external.problems]
        return facts

    def _poll_review(self, runner: Runner) -> _Review:
        """Review the set's units, and return the latest result of the review of the files."""
        self._review_units(runner)
        work = partial(self._review_files, list(runner.units.values()))
        return self._review.poll(self._host.now(), work)

    def _review_units(self, runner: Runner) -> None:
        """Update the results that depend on the set's units, if those have changed."""
        names = [unit.name for unit in runner.members]
        if names == self._reviewed_units:
            return
        if (check := self._settings.check) is not None:
            unit = self._queue.unit
            self._check_warning = settings_review.skipped_standbys(check, unit, runner.units)
        self._in_effect = settings_review.in_effect(self._settings, names)
        self._reviewed_units = names

    def _review_files(self, units: list[Unit]) -> _Review:
        """Compare the settings with this host's other files. This runs in a background thread."""
        name = self._queue.unit
        check = self._settings.check
        elected = {name, *self._files.registered()}
        unused_files = settings_review.unused_files(elected)
        if unused_files:  # Their agents may be enabled but stopped, as during `units remove`.
            unused_files = settings_review.unused_files(elected | self._files.elected())
        facts = (
            AgentFact(Code.FILE_IGNORED, settings_review.ignored_file(name)),
            AgentFact(Code.CHECK_USES_PGREP, settings_review.full_pgrep(check) if check else ""),
            AgentFact(Code.UNIT_FILE_DELETED, settings_review.deleted_file(units)),
        )
        return _Review(facts, unused_files)

    def _file_facts(self) -> list[AgentFact]:
        """Return the facts about the settings file, unless a file system does not respond."""
        threads = {"its settings": self._host.etc, "its programs": self._host.programs}
        for what, thread in threads.items():
            if thread.hangs(HUNG_S):
                text = f"the state of {what} is unknown, because a file system does not respond"
                return [AgentFact(Code.FILE_SYSTEM_HANGS, text)]
        difference = self._file_check.poll(self._host.now(), self._compare_file)
        return [AgentFact(Code.SETTINGS_NOT_IN_USE, difference)]

    def _compare_file(self) -> str:
        """Return why the settings file differs from the settings in use, or an empty string."""
        name = self._queue.unit
        try:
            file_settings = self._host.settings(name)
        except Failure as failure:
            return str(failure)
        if file_settings == self._settings:
            return ""
        remedy = f"systemctl reload {quote(agent_of(name))}"
        path = path_of(name)
        if not os.path.lexists(path) and file_settings == Settings():
            return (
                f"{path} was deleted: restore it, or switch to the defaults with `{remedy}`, which"
                " drops all of the file's settings, such as its health check and fencing"
            )
        return f"{path} has changed, and is not in use until `{remedy}`"

    def _fence(self, state: State, blockers: StartBlockers) -> str:
        """Return `Report.fence`. A host that is not running the set need only be able to fence."""
        if self._tenure.is_fenced:
            return agents.FENCE_ON
        if not self._settings.margins.fences:
            return ""
        if NO_WATCHDOG_DAEMON in blockers.found:
            return agents.FENCE_MISSING
        is_serving = state in {State.STARTING, State.RUNNING, State.RESTARTING}
        return agents.UNFENCED if is_serving else agents.FENCE_ON

    def _changes_since_start(self, runner: Runner) -> list[AgentFact]:
        """Return the facts about how the running set has changed since its start."""
        if names := runner.unstarted:
            command = f"systemctl start {join(names)}"
            text = f"its set has grown, and does not run whole until `{command}`"
            return [AgentFact(Code.SET_INCOMPLETE, text)]
        margins = self._tenure.margins
        if margins == Margins(ADDRESS_TTL_S) and margins.ttl_s < self._tenure.wanted.ttl_s:
            text = (
                f"its set no longer has only addresses, but keeps their TTL of {ADDRESS_TTL_S:g} s"
                " until it moves, which interrupts the service:"
                f" `raftctl units move {quote(self._queue.unit)} NODE`"
            )
            return [AgentFact(Code.SHORT_TTL, text)]
        return []
