"""`Stopper`: stops the set on this host through systemd, or kills it without systemd.

The agent calls `prepare_stop` once, and then `stop` until no unit is left. If that takes too long,
it also calls `kill`. The set must be gone before the lease expires and another host starts it.

A storage helper is a service that checks, unlocks or activates the storage below the set's mounts.
A spared service is one whose stop command must survive a kill: see `ExternalWorkloads`.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.wait import Wait
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.shared_disks import SharedDisks
from raftd.ha.local.stop_order import deadlocked
from raftd.ha.local.systemctl import CHANGING_S
from raftd.ha.systemd.storage import in_stop_order
from raftd.ha.systemd.storage_graph import is_device
from raftd.ha.systemd.unit import ADDRESS, Unit
from raftd.ha.systemd.unit_set import SetUnit, external_slices, inside, lock_names

VERIFY_S = 2.0
"""How long to wait after the stop of a former member could not be confirmed."""


class Stopper:
    """Stops the units that the `Runner` has found. Only the methods that take a `wait` ask systemd.
    They call `wait` repeatedly instead of blocking, so that the agent keeps its deadline."""

    def __init__(self, runner: Runner, host: Host) -> None:
        self._runner = runner
        self._host = host
        self.disks = SharedDisks(runner, host)
        self._own: dict[str, list[int]] = {}
        """The processes that each spared service had before its stop began."""
        self._verify_at = 0.0
        """When `unused_locks` may next query systemd."""

    def stop(self, wait: Wait) -> list[str]:
        """Make one attempt to stop the set, and return the units that are left.

        Mounts are stopped when no process of the set uses them, and storage helpers after that."""
        runner = self._runner
        self._stop([member for member in runner.members if member.role != "mount"], wait)
        if runner.poll_changes() or any(map(self._may_change_the_set, runner.members)):
            runner.refresh(wait)
        remaining = [member for member in runner.members if runner.is_remaining(member)]
        if all(member.role == "mount" for member in remaining):
            if users := self.disks.running_users(wait):
                self._run_stop(users, wait)
            self.disks.prepare_unmount(wait)
            self._stop(remaining, wait)
        left = self._left_of(runner.members) or self.disks.clear(wait)
        if left:
            return left
        self._stop_helpers(wait)
        return self._left_of(runner.storage.helpers)

    def _left_of(self, units: Sequence[SetUnit]) -> list[str]:
        """Return the names of the units whose stop systemd or the kernel has not confirmed."""
        left = []
        for unit in units:
            if self._runner.is_remaining(unit) or not self._confirm(unit):
                left.append(unit.name)  # noqa: PERF401 - `_confirm` has side effects
        return left

    def _stop_helpers(self, wait: Wait) -> None:
        """Stop the storage helpers one at a time, in the reverse order of their start."""
        runner = self._runner
        if not runner.fences and self._has_helper_with_other_user():
            # A new discovery drops any helper that a unit outside the set has begun to use.
            runner.refresh(wait)
        for helper in in_stop_order(runner.storage.helpers, runner.helper_units):
            if runner.is_remaining(helper):
                self._stop([helper], wait)
                if runner.helper_units[helper.name].state == "failed":
                    self._host.log(f"<4>the storage helper {helper.name} did not stop cleanly")
        if runner.storage.guarded or runner.storage.devices:
            # An unmount can change the dependencies of the mount, so force a new discovery.
            runner.generation = None

    def _has_helper_with_other_user(self) -> bool:
        """Return whether the stop of a storage helper might stop a unit outside the set."""
        runner = self._runner
        own = runner.units.keys() | runner.helper_units.keys()
        for helper in runner.helper_units.values():
            users = {name for name in helper.pulled_by if not is_device(name)}
            if helper.is_active and users - own:
                return True
        return False

    def unused_locks(self, locks: set[str], wait: Wait) -> set[str]:
        """Return those `locks` that the agent may release. They belong to units that have left the
        set, and each must be kept until nothing of its unit is left on this host.

        A service's lock has the name of the service. An address also has further locks, such as
        that of its bare IP, which are kept together with the lock of its service."""
        runner = self._runner
        unused = locks - runner.locks_in_use()
        if not unused or self._host.now() < self._verify_at:
            return set()
        services = sorted(lock for lock in unused if lock.endswith(".service"))
        for name in services:
            [unit] = runner.systemctl.show([name], wait)
            former_member = SetUnit(name, "part", group=unit.group)
            is_gone = unit.has_ended and self._confirm(former_member)
            if not is_gone:
                self._verify_at = self._host.now() + VERIFY_S
                unused -= lock_names(name)
        # A unit may have started again while systemd was being queried.
        return unused - runner.locks_in_use()

    def _confirm(self, member: SetUnit) -> bool:
        """Return whether the kernel confirms that nothing is left of a stopped unit.

        An IP address can outlive its unit, so this removes the address, unless another running unit
        has the same one. In all other cases, the unit's control group must be empty."""
        if member.name.startswith(ADDRESS) and not self._runner.is_used_by_other(member.name):
            return self._host.remove_address(member.name, member.group)
        return not self._host.may_be_populated(member.group)

    def _may_change_the_set(self, member: SetUnit) -> bool:
        """Return whether this member makes it necessary to rediscover the set during a stop.

        A discovery takes many calls of systemctl, while the lease may be about to expire. It is
        therefore repeated only for these members:

        * A socket, which may have started a service for each connection since the last discovery.
        * A mount that a unit outside the set may need by now, so that it must stay mounted. That
          applies neither to a shared disk nor to a fenced set."""
        if member.name.endswith(".socket"):
            return True
        runner = self._runner
        if not member.name.endswith(".mount") or member.name in runner.mounts.disks:
            return False
        mount = runner.units[member.name]
        outside_users = {*mount.pulled_by, *mount.triggers}
        outside_users -= {unit.name for unit in runner.members}
        outside_users -= runner.helper_units.keys()
        return bool(outside_users) and not runner.fences

    def _stop(self, members: Sequence[SetUnit], wait: Wait) -> None:
        """Run `systemctl stop` for these units, and then kill the processes that it leaves."""
        if not members:
            return
        self._run_stop([member.name for member in members], wait)
        self._runner.update(wait)
        self._kill_leftovers(members)

    def _run_stop(self, names: Sequence[str], wait: Wait) -> None:
        """Run `systemctl stop`, and resolve a deadlock with the stop of the agent itself."""
        runner = self._runner
        poll_at = self._host.now() + CHANGING_S
        # If the elected unit was last seen stopped, its start was interrupted, and systemd has not
        # been asked for its processes yet.
        knows_processes = not runner.root.has_ended

        def poll_meanwhile() -> None:
            """Wait, and query systemd during a slow stop: once to learn the set's processes, and
            regularly while the agent is exiting, because the stop can then be deadlocked."""
            nonlocal poll_at, knows_processes
            wait()
            if self._host.now() < poll_at:
                return
            if self._host.must_exit or not knows_processes:
                self._unblock(names, wait)
                poll_at = self._host.now() + CHANGING_S
                knows_processes = True

        runner.systemctl.run(poll_meanwhile, "stop", "--", *names)

    def _unblock(self, stopping: Sequence[str], wait: Wait) -> None:
        """Update the units' states, and stop those whose stop jobs are deadlocked with the agent's.

        While the agent itself is being stopped, systemd can make a unit's stop job wait for the
        agent's exit, although the agent waits for the unit. Such a unit is stopped regardless of
        its dependencies."""
        runner = self._runner
        runner.update(wait)
        graph = runner.known_graph(wait)
        # Storage helpers and the other users of a disk stop separately from the members.
        are_members = all(name in runner.units for name in stopping)
        candidates = list(runner.units) if are_members else stopping
        names = deadlocked(graph, candidates)
        if names:
            self._kill_leftovers(runner.members)
            words = ("stop", "--no-block", "--job-mode=ignore-dependencies", "--", *names)
            runner.systemctl.run(wait, *words)

    def _kill_leftovers(self, members: Sequence[SetUnit]) -> None:
        """Kill the processes of those units that systemd reports as stopped."""
        runner = self._runner
        for member in members:
            has_ended = runner.state_of(member.name).has_ended
            if has_ended and runner.has_processes(member.name, member.group):
                self._host.report_status(f"killing leftover processes of {member.name}")
                self._host.kill(member.name, member.group)

    def prepare_stop(self) -> None:
        """Decide which stop commands survive a kill. Call this before the first `stop`."""
        runner = self._runner
        without_processes = []
        for name, unit in runner.units.items():
            if unit.remains and unit.is_active and runner.is_empty(name):  # RemainAfterExit=yes
                without_processes.append(name)
        runner.external.prepare_stop(runner.units, without_processes)

        # No stop command is running yet, so all current processes are the services' own.
        self._own = {}
        for name, unit in runner.units.items():
            if name in runner.external.spared and unit.is_active:
                in_group = self._host.processes(unit.group)
                escaped = self._host.escaped(name, unit.group)
                self._own[name] = [*in_group, *escaped]

    def kill(self, timeout_s: float = IO_TIMEOUT_S) -> None:
        """Kill the set's processes and remove its addresses. This needs neither systemd nor a
        container engine.

        A mount's umount survives, and so does a stop command that nothing can replace. Services
        with such a command come last, because examining their processes may take `timeout_s`."""
        runner = self._runner
        members = runner.members
        # The guard does not protect a slice that is still active, and the engine may be about to
        # start a container.
        for slice_unit in external_slices(members):
            self._host.seal(slice_unit.group, is_sealed=True)

        spared = runner.external.spared
        kept = [member for member in members if member.name in spared or member.role == "mount"]
        for member in members:
            self._kill_member(member, kept)
        for member in members:
            if member.name.startswith(ADDRESS):
                self._host.remove_address(member.name, member.group)
        self._kill_helpers()
        self.disks.kill_users()
        for member in kept:
            if member.name in spared:
                self._kill_spared_service(member, timeout_s, was_empty=spared[member.name])

    def _kill_member(self, member: SetUnit, kept: Sequence[SetUnit]) -> None:
        """Kill the processes of a service, socket or slice, except those of the `kept` units. An
        address is skipped, because killing its process would not remove it."""
        if member.name.endswith(".slice"):
            kept_groups = [unit.group for unit in inside(member, kept)]
            if kept_groups:
                self._host.kill_except_groups(member.group, kept_groups)
                return
        if member in kept or member.name.startswith(ADDRESS):
            return
        if member.name.endswith((".service", ".socket", ".slice")):
            self._host.kill(member.name, member.group)

    def _kill_spared_service(self, service: SetUnit, timeout_s: float, *, was_empty: bool) -> None:
        """Kill a service's processes except for its stop commands. `was_empty` is true if the
        service had no processes when its stop began."""
        own_pids = self._own.get(service.name)  # None unless `prepare_stop` has seen it active
        if own_pids is None and was_empty:
            own_pids = []
        self._host.kill_except_stop_commands(
            service.name, service.group, own_pids, timeout_s, was_empty=was_empty
        )

    def _kill_helpers(self) -> None:
        """Kill the storage helpers that may be writing, such as an unfinished file system check.

        A one-shot helper that has completed its start runs only its stop command, which closes a
        volume. A daemon survives until the unmount, which may need it."""
        runner = self._runner
        mounts = [unit for name, unit in runner.units.items() if name.endswith(".mount")]
        is_mounted = any(not mount.has_ended for mount in mounts)
        for helper in runner.storage.helpers:
            unit = runner.helper_units.get(helper.name, Unit())
            is_spared = unit.has_completed_start and (unit.is_oneshot or is_mounted)
            if not is_spared:
                self._host.kill(helper.name, unit.group or helper.group)
