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
    warnings: tuple[str, ...] = ()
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
        self._inspection = Inspection(queue, host)
        self._units_review: tuple[list[str], tuple[str, ...], str] | None = None
        """The names of the set's units, and the settings in effect and the warning for them."""
        self._published: tuple[int, Report] | None = None
        """The lease and the report of the last successful write."""
        self._retry_at = 0.0

    def publish(
        self,
        state: State,
        runner: Runner,
        blockers: StartBlockers,
        check: Check | None,
        known: Report,
    ) -> None:
        """Complete the `known` fields. `check` is None unless a health check runs on this host."""
        place, now = self._tenure.place, self._host.now()
        if place is None or state not in _PHASES or now < self._retry_at:
            return
        warning = (
            self._io_warning() or self._file_check.poll(now, self._compare_file) or known.settings
        )
        ips = [ip_of(name) for name, unit in runner.units.items() if unit.is_active]
        is_running = state is State.RUNNING
        runner.external.poll(runner.root.since if is_running else "")
        report = known._replace(
            phase=_PHASES[state],
            units=tuple(runner.comparable),
            obstacles=blockers.in_files if is_running else blockers.found,
            settings=warning or (self._set_warning(runner) if is_running else ""),
            conflicts=tuple((ip, mac) for ip in ips if ip for mac in self._files.conflicts(ip)),
            fence=self._fence(state, blockers),
            reset_ms=self._reset_ms,
            exclusive=bool(self._settings.check and self._settings.check.exclusive),
            boot=self._boot,
            version=__version__,
            check_digest=self._check_digest,
            unprotected=runner.external.problems,
            kills_slices=True,
            disks=tuple(disks_in(runner.members)),
            mounts=tuple(sorted(name for name in runner.units if name.endswith(".mount"))),
            checks_disks=True,
            foreign_disks=tuple(sorted(blockers.foreign_disks)),
            **self._inspection.poll(_PHASES[state], runner),
        )
        report = self._with_review(report, runner)
        if check is not None:
            report = self._with_check(report, check)
        if (place.lease, report) == self._published:
            return
        key = keys.report_of(self._queue.unit, place.lease)
        try:
            self._queue.write(Put(key, agents.encode(report), lease=place.lease))
        except CallFailed:
            self._published, self._retry_at = None, self._host.now() + POLL_S
        else:
            self._published = (place.lease, report)
            if self._reset_ms and not self._host.etc.hangs():
                self._host.etc.start(self._files.clear_reset)

    def _with_check(self, report: Report, check: Check) -> Report:
        if not (failure := check.failure if self._tenure.may_be_running else check.obstacle):
            result = agents.CHECK_PASSES if check.has_passed else agents.CHECK_PENDING
            return report._replace(check=result)
        if self._published and self._published[1].check_failure:
            age_ms = self._published[1].last_pass_ms
        else:
            age_ms = round((self._host.now() - check.state.passed_at) * 1000) * check.has_passed
        return report._replace(check=agents.CHECK_FAILS, check_failure=failure, last_pass_ms=age_ms)

    def _with_review(self, report: Report, runner: Runner) -> Report:
        names, check = [each.name for each in runner.members], self._settings.check
        if self._units_review is None or self._units_review[0] != names:
            skipped = check and settings_review.skipped_standbys(
                check, self._queue.unit, runner.units
            )
            self._units_review = (
                names,
                settings_review.in_effect(self._settings, names),
                skipped or "",
            )
        _, in_effect, warning = self._units_review
        work = partial(self._review_files, [*runner.units.values()])
        review = self._review.poll(self._host.now(), work)
        dropped = [
            f"{ip} has left the set, and disappears at the next failover: restore it with"
            f" `raftctl units set --address`, or run `systemctl stop {quote(each.name)}`"
            for each in runner.former
            if (ip := ip_of(each.name))
        ]
        warnings = tuple(filter(None, (warning, *review.warnings, *dropped)))
        warnings += tuple(runner.storage.warnings)
        return report._replace(
            in_effect=in_effect, warnings=warnings, unused_files=review.unused_files
        )

    def _review_files(self, units: list[Unit]) -> _Review:
        name, check = self._queue.unit, self._settings.check
        elected = {name, *self._files.registered()}
        match = settings_review.false_match(check, elected, self._queue.node) if check else ""
        unused_files = settings_review.unused_files(elected)
        if unused_files:  # Their agents may be enabled but stopped, as during `units remove`.
            unused_files = settings_review.unused_files(elected | self._files.elected())
        return _Review(
            (settings_review.ignored_file(name), match, settings_review.deleted_file(units)),
            unused_files,
        )

    def _io_warning(self) -> str:
        for what, each in (("its settings", self._host.etc), ("its programs", self._host.programs)):
            if each.hangs(HUNG_S):
                return f"the state of {what} is unknown, because a file system does not respond"
        return ""

    def _compare_file(self) -> str:
        name = self._queue.unit
        try:
            if (found := self._host.settings(name)) == self._settings:
                return ""
        except Failure as failure:
            return str(failure)
        remedy = f"systemctl reload {quote(agent_of(name))}"
        if not os.path.lexists(path := path_of(name)) and found == Settings():
            return f"{path} was deleted: restore it, or switch to the defaults with `{remedy}`"
        return f"{path} has changed, and is not in use until `{remedy}`"

    def _fence(self, state: State, blockers: StartBlockers) -> str:
        if self._tenure.is_fenced:
            return agents.FENCE_ON
        if not self._settings.margins.fences:
            return ""
        if NO_WATCHDOG_DAEMON in blockers.found:
            return agents.FENCE_MISSING
        is_serving = state in {State.STARTING, State.RUNNING, State.RESTARTING}
        return agents.UNFENCED if is_serving else agents.FENCE_ON

    def _set_warning(self, runner: Runner) -> str:
        if names := runner.unstarted:
            return (
                f"its set has grown, and does not run whole until `systemctl start {join(names)}`"
            )
        margins = self._tenure.margins
        if margins == Margins(ADDRESS_TTL_S) and margins.ttl_s < self._tenure.choice.wanted.ttl_s:
            return (
                f"its set no longer has only addresses, but keeps their TTL of {ADDRESS_TTL_S:g} s"
                f" until it moves: `raftctl units move {quote(self._queue.unit)} NODE`"
            )
        return ""
