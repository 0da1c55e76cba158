"""`Runner`: finds, guards, starts and watches the set on this host. `Stopper` stops it.

A set is the elected unit (`root`) and the units that fail over with it. Each member has a role,
such as "part", "address" or "mount", and `starts` if it starts with the set. A start guard is a
drop-in that keeps systemd from starting a unit while this host lacks the lock.

A method that takes a `wait` queries systemd. It calls `wait` repeatedly instead of blocking, so
that the agent keeps its lease's deadline.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from raftd.ha.base.wait import Wait
from raftd.ha.local.admission import Sets, Verdict, validate_set
from raftd.ha.local.dependencies import failed_dependency
from raftd.ha.local.external_workloads import ExternalWorkloads
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.set_files import SetFiles
from raftd.ha.local.set_state import SetState
from raftd.ha.local.systemctl import CHANGING_S, Systemctl
from raftd.ha.systemd.mounts import Mounts, find_mounts
from raftd.ha.systemd.storage import Storage, find_storage
from raftd.ha.systemd.unit import Unit, full_name, service_for
from raftd.ha.systemd.unit_set import (
    Graph,
    SetUnit,
    comparable,
    external_slices,
    is_replicated,
    is_shared_disk,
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


class Runner(SetState):
    """The set's units on this host. This class knows nothing about the lock or the cluster.

    From `SetState`, it has the `members`, their last known states in `units`, and `update`, which
    queries these states again."""

    def __init__(self, name: str, host: Host, files: Files, *, fences: bool) -> None:
        self.fences = fences
        self._saved = SetFiles(host, files)
        self.external = ExternalWorkloads(name, host)
        super().__init__(name, host, files, Systemctl(host), self._saved.members)

        # The results of the last discovery.
        self.other_locks = other_locks(self.members)
        """The locks that the set needs in addition to the lock of its elected unit."""
        self.comparable: list[str] = []
        """The names of the set's units in a form that other hosts can compare with their own."""
        self.mounts = Mounts()
        self._sources: dict[str, str] = {}
        """What each of the `Mounts.identifiable` and `Mounts.contested` mounts."""
        self.former: list[SetUnit] = []
        """The addresses and disks that have left the set, but remain members until they stop."""
        self.generation: int | None = None
        """`Files.generation` when the set was last discovered, which changes whenever systemd is
        reloaded. None forces a new discovery."""
        self._guards: set[str] | None = None
        """The units that need a start guard: the members, other users of their mounts, and
        `Storage.guarded`."""
        self._sharers: dict[str, str] = {}
        """The invocation IDs of the units and agents that also need one of the storage helpers."""
        self._instances: set[str] = set()
        """The template instances that were running on this host at the last `poll_changes`."""

        # The results of the last `watch`.
        self.invocations: list[str] = []
        """The invocation ID of each member. It is new at each start, and empty after a stop."""
        self.failed_jobs: tuple[str, ...] = ()
        """The one-shot side jobs whose last completed run has failed."""
        self._since: dict[str, str] = {}
        """The start time of each unit that must run. It is kept apart from `units`, so that
        `refresh` cannot hide a restart."""
        self._daemons: dict[str, str] = {}
        """The invocation IDs of units that have a daemon, but would stay active without it. That is
        how systemd runs init scripts."""
        self._scan_at = 0.0
        """When to look for escaped processes next."""
        self._query_at = 0.0
        """When to query systemd next, even if nothing seems to have changed."""

        # The history since the last `start`.
        self._started_at = 0.0
        self._was_active: set[str] = set()
        """The units that have been seen active."""
        self._was_ok: set[str] = set()
        """The units that have been seen in a state other than "failed"."""

    # ---- what belongs to the set

    def poll_changes(self) -> bool:
        """Return whether the set must be rediscovered with `refresh`. The reasons are:

        * systemd was reloaded, or has started an instance of a template that may be a part.
        * Another user of a storage helper has started or stopped.
        * A former member has stopped.
        * The disk hung during the last discovery, and responds again."""
        if self._poll_new_parts():
            self.generation = None
        if any(self._files.invocation(name) != known for name, known in self._sharers.items()):
            self.generation = None
        if any(self.units[member.name].has_ended for member in self.former):
            return True
        if self._saved.has_timed_out and not self._host.etc.is_busy:
            return True
        return self._files.generation() != self.generation

    def _poll_new_parts(self) -> bool:
        """Return whether a template instance that may belong to the set has started since the last
        call. That is so if the template's unit file mentions a member."""
        instances = {unit for unit in self._files.started() if "@" in unit}
        new_instances = instances - self._instances - self.units.keys()
        self._instances = instances
        candidates: set[str] = set()
        for member in self.members:
            candidates.update(self._saved.hints.get(member.name, ()))
        new_templates = {f"{instance.partition('@')[0]}@.service" for instance in new_instances}
        return not new_templates.isdisjoint(candidates)

    def refresh(self, wait: Wait) -> Verdict:
        """Discover the members, save them, and reload systemd if their start guards must change.

        Return the verdict on whether this host can run the set safely."""
        saved = self._saved
        is_first = not self.units
        generation = self._files.generation()
        saved.read(wait, generation)
        graph = self.graph(wait, saved.hints)
        graph.load([self._name, *(member.name for member in self.members)])
        while True:
            others = saved.others
            verdict = validate_set(graph, self._name, others, fences=self.fences)
            current = verdict.members
            if not current and not is_first:
                # The unit can no longer be elected, but the agent must still supervise its set.
                current = saved.members
            former = self._still_running(current, graph, others)
            if is_first:
                former = self._inherited(former) if current else []
            members = current + former
            users = mount_users(graph, members)
            storage = find_storage(graph, members, others, self.storage.guarded)
            if saved.save(wait, members, users, storage):
                break
            # Another agent has changed its set meanwhile, and the two sets may overlap.
            saved.read(wait, generation)

        self.comparable = comparable(graph, members)
        self.mounts = find_mounts(graph, members)
        self._sources = {
            name: graph[name].what for name in (*self.mounts.identifiable, *self.mounts.contested)
        }
        guards = {unit.name for unit in (*members, *storage.guarded)} | users.keys()
        shares_more = any(name not in self.storage.shared for name in storage.shared)
        if is_first:
            # An agent that refuses its set must also stop these. They are not saved or guarded.
            members = [*members, *verdict.shared_units]
        names = [self._name, *(member.name for member in members)]
        units = {name: graph[name] for name in names}

        self.members = members
        self.other_locks = other_locks(members)
        self._set_storage(storage, graph, others)
        self._set_units(units)
        self._host.forget(self.units)
        self.former = former
        self.generation = generation
        self._query_at = 0.0
        if not saved.has_timed_out:
            self._update_guards(wait, guards, shares_more=shares_more)
        return verdict.tolerated(is_enabled=saved.is_enabled)

    def _update_guards(self, wait: Wait, guards: set[str], *, shares_more: bool) -> None:
        """Reload systemd if the units that need this set's guard have changed, and are not those
        that have it. raftd's generator then creates the guards from the saved files.

        `shares_more` is true if a storage helper has become shared. That always needs a reload,
        because saving the set has withdrawn the other sets' guards from that helper."""
        if guards == self._guards and not shares_more:
            return
        self._guards = guards
        if shares_more or guards != self._files.guarded():
            self.systemctl.run(wait, "daemon-reload")

    def _set_storage(self, storage: Storage, graph: Graph, others: Sets) -> None:
        """Adopt the discovered storage, and note the current invocation of each other user of its
        helpers, so that `poll_changes` notices when one of them starts or stops."""
        self.storage = storage
        self.helper_units = {helper.name: graph[helper.name] for helper in storage.helpers}
        self._sharers = {}
        for user in storage.shared.values():
            # Another set needs the helper even while it is stopped, so its agent is watched.
            name = full_name(service_for(user)) if user in others else user
            self._sharers[name] = self._files.invocation(name)

    def _still_running(self, members: list[SetUnit], graph: Graph, others: Sets) -> list[SetUnit]:
        """Return the addresses and disks that were removed from the unit's file but
        are still running. No other host can use them until they have stopped here.

        `members` is the newly discovered set, and `self.members` is still the previous one. A unit
        that has moved to one of this host's `others` is omitted: that set manages it."""
        in_a_set = {member.name for member in members}
        for other_members in others.values():
            in_a_set.update(member.name for member in other_members)

        def is_disk(mount: str) -> bool:
            if is_replicated(graph[mount]):
                return True
            # A shared disk that a member still needs has become a mount of the host.
            is_needed = any(mount in graph[member.name].pulls for member in members)
            return is_shared_disk(graph, mount) and not is_needed

        removed = []
        for member in self.members:
            if member.name in in_a_set:
                continue
            if member.role == "address" or (member.role == "mount" and is_disk(member.name)):
                removed.append(member._replace(starts=False))
        return [member for member in removed if not graph[member.name].has_ended]

    def _inherited(self, former: list[SetUnit]) -> list[SetUnit]:
        """Return the former members that a new agent process takes over from the saved set.

        It takes over every disk. It takes over an address only if the start guard is open, which
        shows that the previous process was running the set."""
        files = self._files
        return [member for member in former if member.role == "mount" or files.permits()]

    def source_of(self, mount: str) -> str:
        """Return the block device of one of the set's shared disks."""
        return self.units[mount].what if mount in self.units else self._sources[mount]

    @property
    def has_lost_a_mount(self) -> bool:
        """Whether a mount should start with the set, but no member depends on it as of the last
        `update`. systemd reads the edited file of an inactive unit even without a reload, so
        `poll_changes` cannot tell."""
        pulled = self._pulled_units()
        mounts = [member for member in self.members if member.role == "mount" and member.starts]
        return any(mount.name not in pulled for mount in mounts)

    def _pulled_units(self) -> set[str]:
        """Return the units that systemd starts as direct dependencies of the members that start
        with the set."""
        pulled: set[str] = set()
        for member in self.members:
            if member.starts:
                pulled.update(self.units[member.name].pulls)
        return pulled

    # ---- starting and watching

    @property
    def unstarted(self) -> list[str]:
        """The units that must run, but have not been active since the last `start`. They were added
        to the running set, and a reload of systemd does not start them."""
        stopped = [name for name in self._needed_names() if self.units[name].has_ended]
        return [name for name in stopped if name not in self._was_active]

    @property
    def is_unchanged(self) -> bool:
        """Whether no member has started or stopped since the last `watch`. It only reads files."""
        return self._current_invocations() == self.invocations

    def _current_invocations(self) -> list[str]:
        return [self._files.invocation(member.name) for member in self.members]

    def mount_disks(self, wait: Wait) -> bool:
        """Start only the shared disks and their helpers, and return whether all are mounted."""
        disks = [name for name in self.mounts.required if name in self.mounts.disks]
        self.systemctl.run(wait, "start", "--", *self.storage.early_services, *disks)
        self.update(wait)
        return all(self.units[name].is_active for name in disks)

    def start(self, wait: Wait) -> None:
        """Forget the history of the previous run, and ask systemd to start the set."""
        self._was_active = set()
        self._was_ok = set()
        self._short_lived = set()
        if any(unit.state_with_job for unit in self.units.values()):
            # A unit had a pending job, such as an administrator's start. The guard may have skipped
            # that job since, so that the unit is stopped after all.
            self.update(wait)
        self.external.prepare_start(self.units)
        # A kill seals the set's slices against new containers.
        for slice_unit in external_slices(self.members):
            self._host.seal(slice_unit.group, is_sealed=False)
        names = self._units_to_start()
        self._query_at = 0.0
        if names:
            self.systemctl.run(wait, "start", "--", *names)
        self._started_at = self._host.now()

    def _units_to_start(self) -> list[str]:
        """Return the units to pass to `systemctl start`."""
        if not self.root.has_ended:
            # Active units are skipped, or their one-shot dependencies would run again.
            return [name for name in self._needed_names() if self.units[name].has_ended]
        # systemd itself starts the members on which other members depend.
        pulled = self._pulled_units()
        names = [self._name]
        for member in self.members:
            if member.starts and member.name not in pulled and member.name not in names:
                names.append(member.name)
        return names

    def watch(self, wait: Wait, *, force: bool = False) -> bool:
        """Update `units`. Return True if a unit that must run has a new start time.

        This is called often, so without `force` it queries systemd only if a query is due, or if
        the files in /run or the control groups show a change."""
        if self._host.now() >= self._scan_at:
            self._scan_at = self._host.now() + ESCAPE_SCAN_S
            for member in self.members:
                self._host.escaped(member.name, member.group)  # The host remembers what it finds.

        invocations = self._current_invocations()
        gone = [name for name in self.units if name in self._daemons and self.is_empty(name)]
        has_lost_a_daemon = any(self.units[name].is_active for name in gone)
        must_query = force or has_lost_a_daemon or invocations != self.invocations
        if not must_query and self._host.now() < self._query_at:
            return False

        previous_units = self.units
        has_just_started = self._host.now() < self._started_at + SHORT_LIVED_S
        self.update(wait)
        self._watch_daemons(gone)
        if has_just_started:
            self._note_short_lived_parts()
        self.invocations = invocations
        self._note_states()
        interval_s = CHANGING_S if self.is_changing else FULL_QUERY_S
        self._query_at = self._host.now() + interval_s
        return self._update_start_times(previous_units)

    def _note_short_lived_parts(self) -> None:
        """Record the parts that are inactive right after the start, so that they need not run.
        This applies only if the elected unit has processes of its own."""
        if not self.has_processes(self._name, self.root.group):
            return
        for member in self.members:
            if member.role == "part" and self.units[member.name].state == "inactive":
                self._short_lived.add(member.name)

    def _note_states(self) -> None:
        """Record the failed side jobs, and add the units' current states to their history."""
        failed_jobs = [member.name for member in self.members if self._is_failed_job(member)]
        self.failed_jobs = tuple(failed_jobs)
        for name, unit in self.units.items():
            if unit.is_active:
                self._was_active.add(name)
            if unit.state != "failed":
                self._was_ok.add(name)

    def _update_start_times(self, previous_units: Mapping[str, Unit]) -> bool:
        """Record the start times of the units that must run, and return whether one has changed.
        A unit without a recorded time is compared with its state in `previous_units`."""
        recorded = self._since
        self._since = {name: self.units[name].since for name in self._needed_names()}
        for name, since in self._since.items():
            previous_since = recorded.get(name, previous_units[name].since)
            if since != previous_since:
                return True
        return False

    def _is_failed_job(self, member: SetUnit) -> bool:
        """Return whether the member is a one-shot side job whose last completed run has failed."""
        unit = self.units[member.name]
        if not self.is_job(member) or unit.was_skipped:
            return False
        if unit.state == "failed":
            return True
        if unit.has_ended or unit.is_active:
            return False
        # The job is running again, or waiting for its restart. Its previous run still counts.
        return member.name in self.failed_jobs or unit.result not in {"", "success"}

    def _watch_daemons(self, gone: Collection[str]) -> None:
        """Mark a unit as failed if it is still active although its daemon has exited.

        systemd does not notice that with Type=forking and RemainAfterExit=yes. Such a unit has a
        daemon if it was seen active with processes during its current invocation. The units in
        `gone` had no processes before systemd was queried, so a restart cannot be the reason."""
        previous_daemons = self._daemons
        self._daemons = {}
        for name, unit in self.units.items():
            if not (unit.forks and unit.remains):
                continue
            invocation = self._files.invocation(name)
            is_active = unit.state == "active"
            if previous_daemons.get(name) == invocation:
                self._daemons[name] = invocation
                if is_active and name in gone:
                    self.units[name] = unit._replace(state="failed", result="no process is left")
            elif is_active and not self.is_empty(name):
                self._daemons[name] = invocation

    def failure(self, *, was_up: bool) -> str | None:
        """Describe how the set has failed or stopped, or return None if it has not. `was_up` is
        true if the set has completed its start."""
        ended = [member.name for member in self.members if self._has_failed(member, was_up=was_up)]
        if not ended:
            return None
        # A failed unit takes precedence over one that has merely stopped, as the likely cause.
        failed = [name for name in ended if self.units[name].state == "failed"]
        name = failed[0] if failed else ended[0]
        how = self.units[name].how_stopped(was_active=name in self._was_active)
        if name == self._name:
            return how
        return f"has failed ({name} {how})"

    def find_failed_dependency(self, wait: Wait) -> str:
        """Describe the unit outside the set that has prevented the start, or return an empty
        string."""
        started = [member.name for member in self.members if member.starts]
        return failed_dependency(self.known_graph(wait), started)

    def describe_failed_mount(self, wait: Wait) -> str:
        """Describe why `mount_disks` has failed."""
        disks = [name for name in self.mounts.required if name in self.mounts.disks]
        name = next(name for name in disks if not self.units[name].is_active)
        own_failure = f"{name} {self.units[name].how_stopped(was_active=False)}"
        return self.find_failed_dependency(wait) or own_failure

    def _has_failed(self, member: SetUnit, *, was_up: bool) -> bool:
        """Return whether this member's state counts as a failure of the set. `was_up` is true if
        the set has completed its start."""
        if self.is_job(member):
            return False  # A one-shot side job, such as a backup, may fail.
        unit = self.units[member.name]
        # Once the set is up, only a unit's history shows that it was started. A unit that has
        # joined a running set starts with it only the next time.
        is_being_started = member.starts and not was_up
        if unit.state == "failed" and member.role != "triggered" and not unit.was_skipped:
            # A unit that has only ever been seen as failed has failed before the set's start.
            return is_being_started or member.name in self._was_ok
        was_started = is_being_started or member.name in self._was_active
        return unit.has_ended and was_started and self._must_run(member)
