"""`Runner`: finds, guards, starts and watches the set on this host. `Stopper` stops it."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from raftd.ha.base.wait import Wait
from raftd.ha.local.admission import Sets, Verdict, unsaved_sets, validate_set
from raftd.ha.local.dependencies import failed_dependency
from raftd.ha.local.external_workloads import ExternalWorkloads
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.set_files import SetFiles
from raftd.ha.local.systemctl import CHANGING_S, Systemctl
from raftd.ha.systemd.storage import Storage, find_storage
from raftd.ha.systemd.unit import Unit, full_name, ip_of, service_for
from raftd.ha.systemd.unit_set import (
    Graph,
    SetUnit,
    comparable,
    external_slices,
    is_replicated,
    lock_names,
    mount_users,
    other_locks,
)

FULL_QUERY_S = 60.0
"""How often systemd is queried even if neither a file nor the list of units shows a change."""
ESCAPE_SCAN_S = 2.0
"""How often the agent looks for processes that have left their control group."""
SHORT_LIVED_S = 2.0
"""A part that exits cleanly within this time after the start, while the elected service has
processes of its own, is short-lived. Its exit is not a failure of the set."""


class Runner:
    """The set's units on this host. This class knows nothing about the lock or the cluster."""

    def __init__(self, name: str, host: Host, files: Files, *, fences: bool) -> None:
        self.fences = fences
        self._name = name
        self._host = host
        self._files = files
        self.systemctl = Systemctl(host)
        self._saved = SetFiles(host, files)
        self.members = self._saved.members
        self.other_locks = other_locks(self.members)
        """The locks that the set needs in addition to the lock of its elected unit."""
        self.external = ExternalWorkloads(name, host)
        self.units: dict[str, Unit] = {}
        """The state of each member as systemd last reported it. Empty until `refresh`."""
        self.storage = Storage(files.storage_units())
        self.helper_units: dict[str, Unit] = {}
        """Like `units`, for the storage helpers."""
        self._sharers: dict[str, str] = {}
        """The invocation IDs of the units and agents that also need one of the storage helpers."""
        self.comparable: list[str] = []
        """The names of the set's units in a form that other hosts can compare with their own."""
        self.generation: int | None = None
        """`Files.generation` when the set was last discovered. None forces a new discovery."""
        self._guards: set[str] | None = None
        """The units that need a start guard: the members, other users of their mounts, and
        `Storage.guarded`."""
        self._scan_at = 0.0
        self._started: set[str] = set()
        """The template instances that were running on this host at the last `poll_changes`."""
        self.invocations: list[str] = []
        """The invocation ID of each member, as of the last `watch`."""
        self._query_at = 0.0
        self._since: dict[str, str] = {}
        """The start time of each unit that must run, as of the last `watch`. It is kept apart from
        `units`, so that `refresh` cannot hide a restart."""
        self._was_active: set[str] = set()
        """The units that have been seen active since the last `start`."""
        self._was_ok: set[str] = set()
        """The units that have been seen in a state other than "failed" since the last `start`."""
        self._short_lived: set[str] = set()
        """The parts that exited cleanly right after the start: see SHORT_LIVED_S."""
        self._started_at = 0.0
        self.former: list[SetUnit] = []
        """The addresses and disks that have left the set, but remain members until they stop."""
        self._daemons: dict[str, str] = {}
        """The invocation IDs of units that have a daemon, but would stay active without it. That is
        how systemd runs init scripts."""
        self.failed_jobs: tuple[str, ...] = ()
        """The one-shot side jobs whose last completed run has failed, as of the last `watch`."""

    # ---- what belongs to the set

    def poll_changes(self) -> bool:
        """Return whether the set must be rediscovered, because systemd was reloaded, has started an
        instance of a template for parts, or has stopped a former member or another user of a
        storage helper, or because a disk that hung responds again."""
        started = {each for each in self._files.started() if "@" in each}
        new, self._started = started - self._started - self.units.keys(), started
        templates = {each for m in self.members for each in self._saved.hints.get(m.name, ())}
        if any(f"{each.partition('@')[0]}@.service" in templates for each in new):
            self.generation = None
        if any(self._files.invocation(name) != known for name, known in self._sharers.items()):
            self.generation = None
        has_left = any(self.units[each.name].has_ended for each in self.former)
        can_catch_up = self._saved.has_timed_out and not self._host.etc.is_busy
        return has_left or can_catch_up or self._files.generation() != self.generation

    def refresh(self, wait: Wait) -> Verdict:
        """Discover the members, save them, and reload systemd if their start guards must change."""
        files, saved, is_first = self._files, self._saved, not self.units
        saved.read(wait, generation := files.generation())
        graph = self.graph(wait, saved.hints)
        graph.load([self._name, *(each.name for each in self.members)])
        while True:
            others = {**saved.others, **unsaved_sets(graph, files)}
            verdict = validate_set(graph, self._name, others, fences=self.fences)
            members = verdict.members if is_first else verdict.members or saved.members
            former = self._still_running(members, graph, others)
            if is_first:
                former = [m for m in former if members and (m.role == "mount" or files.permits())]
            members = members + former
            users = mount_users(graph, members)
            storage = find_storage(graph, members, others, self.storage.guarded)
            if saved.save(wait, members, users, storage):
                break
            saved.read(wait, generation)
        self.comparable = comparable(graph, members)
        names = {each.name for each in members}
        if is_first:
            members = [*members, *verdict.shared_units]
        units = {name: graph[name] for name in (self._name, *(m.name for m in members))}
        self.members, self.other_locks = members, other_locks(members)
        guards = names.union(users, (unit.name for unit in storage.guarded))
        shares_more = bool(storage.shared.keys() - self.storage.shared.keys())
        self._set_storage(storage, graph, others)
        self._set_units(units)
        self._host.forget(self.units)
        self.generation, self._query_at, self.former = generation, 0.0, former
        if (shares_more or guards != self._guards) and not saved.has_timed_out:
            self._guards = guards
            if shares_more or guards != files.guarded():  # see `Files.save_storage`
                self.systemctl.run(wait, "daemon-reload")
        return verdict.tolerated(is_enabled=saved.is_enabled)

    def _set_storage(self, storage: Storage, graph: Graph, others: Sets) -> None:
        self.storage = storage
        self.helper_units = {helper.name: graph[helper.name] for helper in storage.helpers}
        self._sharers = {}
        for user in storage.shared.values():
            name = full_name(service_for(user)) if user in others else user
            self._sharers[name] = self._files.invocation(name)

    def _still_running(self, members: list[SetUnit], graph: Graph, others: Sets) -> list[SetUnit]:
        """Return the addresses and replicated disks that were removed from the unit's file but
        are still running. No other host can use them until they have stopped here."""
        known = {each.name for some in (members, *others.values()) for each in some}
        former = [m for m in self.members if m.name not in known]
        former = [
            m
            for m in former
            if m.role == "address" or (m.role == "mount" and is_replicated(graph[m.name]))
        ]
        return [m._replace(starts=False) for m in former if not graph[m.name].has_ended]

    @property
    def has_lost_a_mount(self) -> bool:
        """Whether no member requires one of the mounts as of the last `update`. systemd reads the
        edited file of an inactive unit even without a reload, so `poll_changes` cannot tell."""
        started = [each for each in self.members if each.starts]
        pulled = {name for each in started for name in self._pulls(each)}
        return any(each.role == "mount" and each.name not in pulled for each in started)

    # ---- starting and watching

    @property
    def root(self) -> Unit:
        return self.units.get(self._name, Unit())

    @property
    def needed(self) -> list[Unit]:
        """The units that must run."""
        return [self.units[each.name] for each in self.members if self._must_run(each)]

    @property
    def is_up(self) -> bool:
        return self.root.is_active and all(unit.is_active for unit in self.needed)

    @property
    def active_at(self) -> float:
        """The time by `Host.now` since which the set is up, or the current time if it is not."""
        if not self.is_up:
            return self._host.now()
        since_s = max(unit.since_s for unit in (self.root, *self.needed))
        return self._host.now() - max(0.0, self._host.monotonic() - since_s)

    def is_job(self, member: SetUnit) -> bool:
        """Return whether the member is a one-shot side job, whose failure does not fail the set."""
        is_optional = member.role in {"part", "triggered"} and not member.starts
        return is_optional and self.units[member.name].is_oneshot

    @property
    def is_changing(self) -> bool:
        """Whether a unit that must run is starting, stopping or waiting for its restart."""
        return any(not unit.is_active and not unit.has_ended for unit in self.needed)

    @property
    def unstarted(self) -> list[str]:
        """The units added to the running set, which a reload of systemd does not start."""
        needed = [each.name for each in self.members if self._must_run(each)]
        return [n for n in needed if self.units[n].has_ended and n not in self._was_active]

    def remaining(self) -> list[str]:
        """Return the members and storage helpers that have not stopped, or have left processes."""
        units = [*self.members, *self.storage.helpers]
        return [unit.name for unit in units if self.is_remaining(unit)]

    @property
    def is_unchanged(self) -> bool:
        """Whether no member has started or stopped since the last `watch`. It only reads files."""
        return [self._files.invocation(each.name) for each in self.members] == self.invocations

    def was_started(self) -> bool:
        """Return whether any member or storage helper is running. This only reads files."""
        if any(self._host.processes(m.group) for m in self.members if m.name.endswith(".slice")):
            return True
        units = [*self.members, *self.storage.helpers]
        return any(self._files.invocation(unit.name) for unit in units)

    def start(self, wait: Wait) -> None:
        """Start the set. Active units are skipped, or their one-shot dependencies would rerun."""
        self._was_active, self._was_ok, self._short_lived = set(), set(), set()
        if any(each.state_with_job for each in self.units.values()):
            self.update(wait)  # the guard may have skipped that job since
        self.external.prepare_start(self.units)
        for each in external_slices(self.members):
            self._host.seal(each.group, is_sealed=False)
        if self.root.has_ended:
            pulled = {name for each in self.members if each.starts for name in self._pulls(each)}
            names = [each.name for each in self.members if each.starts and each.name not in pulled]
            names = list(dict.fromkeys([self._name, *names]))
        else:
            needed = [each.name for each in self.members if self._must_run(each)]
            names = [name for name in needed if self.units[name].has_ended]
        self._query_at = 0.0
        if names:
            self.systemctl.run(wait, "start", "--", *names)
        self._started_at = self._host.now()

    def _pulls(self, member: SetUnit) -> tuple[str, ...]:
        return self.units[member.name].pulls

    def watch(self, wait: Wait, *, force: bool = False) -> bool:
        """Update `units`. Return True if a unit that must run was started or stopped."""
        if self._host.now() >= self._scan_at:
            self._scan_at = self._host.now() + ESCAPE_SCAN_S
            for each in self.members:
                self._host.escaped(each.name, each.group)
        invocations = [self._files.invocation(each.name) for each in self.members]
        gone = [name for name in self.units if name in self._daemons and self.is_empty(name)]
        force |= any(self.units[name].is_active for name in gone)
        if not force and invocations == self.invocations and self._host.now() < self._query_at:
            return False
        before, is_early = self.units, self._host.now() < self._started_at + SHORT_LIVED_S
        self.update(wait)
        self._watch_daemons(gone)
        if is_early and self.has_processes(self._name, self.root.group):
            parts = [each.name for each in self.members if each.role == "part"]
            self._short_lived.update(name for name in parts if self.units[name].state == "inactive")
        self.invocations = invocations
        self.failed_jobs = tuple(each.name for each in self.members if self._is_failed_job(each))
        self._was_active.update(name for name, unit in self.units.items() if unit.is_active)
        self._was_ok.update(name for name, unit in self.units.items() if unit.state != "failed")
        self._query_at = self._host.now() + (CHANGING_S if self.is_changing else FULL_QUERY_S)
        needed = [each.name for each in self.members if self._must_run(each)]
        seen, self._since = self._since, {name: self.units[name].since for name in needed}
        return any(seen.get(name, before[name].since) != self._since[name] for name in needed)

    def _is_failed_job(self, member: SetUnit) -> bool:
        unit = self.units[member.name]
        has_failed = member.name in self.failed_jobs or unit.result not in {"", "success"}
        is_retried = has_failed and not (unit.has_ended or unit.is_active)
        return (
            self.is_job(member) and not unit.was_skipped and (unit.state == "failed" or is_retried)
        )

    def _watch_daemons(self, gone: Collection[str]) -> None:
        """Mark a unit as failed if it is still active although its daemon has exited.

        The units in `gone` had no processes before systemd was queried, so a restart cannot be the
        reason."""
        known, self._daemons = self._daemons, {}
        for name, unit in self.units.items():
            if unit.forks and unit.remains:
                invocation = self._files.invocation(name)
                is_known, is_steady = known.get(name) == invocation, unit.state == "active"
                if is_known or (is_steady and not self.is_empty(name)):
                    self._daemons[name] = invocation
                if is_known and is_steady and name in gone:
                    self.units[name] = unit._replace(state="failed", result="no process is left")

    def is_empty(self, name: str) -> bool:
        return self._host.is_empty(name, self.units[name].group)

    def failure(self, *, was_up: bool) -> str | None:
        """Describe how the set has failed or stopped, or return None if it has not. A failed unit
        takes precedence over one that has merely stopped, because it may be the cause."""
        ended = [each.name for each in self.members if self._has_failed(each, was_up=was_up)]
        if not ended:
            return None
        name = min(ended, key=lambda name: self.units[name].state != "failed")
        how = self.units[name].how_stopped(was_active=name in self._was_active)
        return how if name == self._name else f"has failed ({name} {how})"

    def find_failed_dependency(self, wait: Wait) -> str:
        """Describe the unit outside the set that has prevented the start, if there is one."""
        return failed_dependency(self.known_graph(wait), [m.name for m in self.members if m.starts])

    def _has_failed(self, member: SetUnit, *, was_up: bool) -> bool:
        if self.is_job(member):
            return False
        unit = self.units[member.name]
        # A unit that has joined a running set starts with it only the next time.
        was_started = member.starts and not was_up
        if unit.state == "failed" and member.role != "triggered" and not unit.was_skipped:
            return was_started or member.name in self._was_ok
        was_started |= member.name in self._was_active
        return unit.has_ended and was_started and self._must_run(member)

    def _must_run(self, member: SetUnit) -> bool:
        unit = self.units[member.name]
        may_end = unit.may_exit or unit.was_skipped or bool(unit.triggered_by)
        may_end |= member.name in self._short_lived
        return member.name == self._name or (member.starts and not may_end)

    def state_of(self, name: str) -> Unit:
        """Return the last known properties of a member or storage helper."""
        return self.helper_units[name] if name in self.helper_units else self.units[name]

    def is_remaining(self, member: SetUnit) -> bool:
        has_ended = self.state_of(member.name).has_ended
        return not has_ended or self.has_processes(member.name, member.group)

    def is_used_by_other(self, address: str) -> bool:
        """Return whether another running unit has the same IP address as the unit `address`."""
        return ip_of(address) in map(ip_of, self._files.started() - {address})

    def locks_in_use(self) -> set[str]:
        """Return the locks of all units that are running on this host. This only reads files."""
        return {lock for unit in self._files.started() for lock in lock_names(unit)}

    def has_processes(self, name: str, group: str) -> bool:
        return bool(self._host.processes(group) or self._host.escaped(name, group))

    # ---- systemd

    def graph(self, wait: Wait, hints: Mapping[str, Collection[str]] | None = None) -> Graph:
        return Graph(lambda names: self.systemctl.show(names, wait), hints or {})

    def known_graph(self, wait: Wait) -> Graph:
        """Return a graph that asks systemd only about units outside the set."""
        graph = self.graph(wait)
        graph.units.update(self.units | self.helper_units)
        return graph

    def update(self, wait: Wait) -> None:
        names = [each.name for each in self.members] or [self._name]
        helpers = [helper.name for helper in self.storage.helpers]
        shown = self.systemctl.show([*names, *helpers], wait)
        self.helper_units = dict(zip(helpers, shown[len(names) :], strict=True))
        self._set_units(dict(zip(names, shown[: len(names)], strict=True)))

    def _set_units(self, units: dict[str, Unit]) -> None:
        self.units = units
        # systemd reports the control group only of a running unit. Until then, it is a guess.
        running = {name: unit.group for name, unit in units.items() if unit.pids or unit.is_active}
        self.members = [m._replace(group=running.get(m.name, m.group)) for m in self.members]
        for each in self.members:
            self._host.escaped(each.name, each.group, units[each.name].pids)
