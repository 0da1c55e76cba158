"""`Stopper`: stops the set on this host through systemd, or kills it without systemd."""

from __future__ import annotations

from collections.abc import Sequence

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.wait import Wait
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.stop_order import deadlocked
from raftd.ha.local.systemctl import CHANGING_S
from raftd.ha.systemd.storage import in_stop_order
from raftd.ha.systemd.storage_graph import is_device
from raftd.ha.systemd.unit import ADDRESS, Unit
from raftd.ha.systemd.unit_set import SetUnit, external_slices, inside, lock_names

VERIFY_S = 2.0
"""How long to wait after the stop of a former member could not be confirmed."""


class Stopper:
    def __init__(self, runner: Runner, host: Host) -> None:
        self._runner = runner
        self._host = host
        self._own: dict[str, list[int]] = {}
        """The processes that each spared service had before its stop began."""
        self._verify_at = 0.0

    def stop(self, wait: Wait) -> list[str]:
        """Make one attempt to stop the set, and return the units that are left.

        Mounts are stopped when no process of the set uses them, and storage helpers after that."""
        runner = self._runner
        self._stop([each for each in runner.members if each.role != "mount"], wait)
        if runner.poll_changes() or any(map(self._may_change_the_set, runner.members)):
            runner.refresh(wait)
        rest = [each for each in runner.members if runner.is_remaining(each)]
        if all(each.role == "mount" for each in rest):
            self._stop(rest, wait)
        if left := self._left_of(runner.members):
            return left
        self._stop_helpers(wait)
        return self._left_of(runner.storage.helpers)

    def _left_of(self, units: Sequence[SetUnit]) -> list[str]:
        is_remaining = self._runner.is_remaining
        return [unit.name for unit in units if is_remaining(unit) or not self._confirm(unit)]

    def _stop_helpers(self, wait: Wait) -> None:
        runner = self._runner
        if not runner.fences and self._has_helper_with_other_user():
            runner.refresh(wait)
        for helper in in_stop_order(runner.storage.helpers, runner.helper_units):
            if runner.is_remaining(helper):
                self._stop([helper], wait)
                if runner.helper_units[helper.name].state == "failed":
                    self._host.log(f"<4>the storage helper {helper.name} did not stop cleanly")
        if runner.storage.guarded or runner.storage.devices:
            runner.generation = None  # An unmount can change the dependencies of the mount.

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
        """Return those locks of former members of whose units nothing is left on this host."""
        runner = self._runner
        unused = locks - runner.locks_in_use()
        if not unused or self._host.now() < self._verify_at:
            return set()
        for name in sorted(each for each in unused if each.endswith(".service")):
            [unit] = runner.systemctl.show([name], wait)
            if not (unit.has_ended and self._confirm(SetUnit(name, "part", group=unit.group))):
                self._verify_at = self._host.now() + VERIFY_S
                unused -= lock_names(name)
        return unused - runner.locks_in_use()

    def _confirm(self, member: SetUnit) -> bool:
        """Return whether the kernel confirms that nothing is left of a stopped unit."""
        if member.name.startswith(ADDRESS) and not self._runner.is_used_by_other(member.name):
            return self._host.remove_address(member.name, member.group)
        return not self._host.may_be_populated(member.group)

    def _may_change_the_set(self, member: SetUnit) -> bool:
        """Return whether this member makes it necessary to rediscover the set during a stop.

        By now another unit may need a mount, or a socket may have a service for each connection.
        A discovery takes many calls of systemctl, while the lease may be about to expire."""
        runner = self._runner
        if member.name.endswith(".mount"):
            unit = runner.units[member.name]
            users = {*unit.pulled_by, *unit.triggers} - {each.name for each in runner.members}
            return bool(users - runner.helper_units.keys()) and not runner.fences
        return member.name.endswith(".socket")

    def _stop(self, members: Sequence[SetUnit], wait: Wait) -> None:
        runner = self._runner
        if not members:
            return
        poll_at = self._host.now() + CHANGING_S
        knows_processes = not runner.root.has_ended  # a start was interrupted otherwise

        def poll_meanwhile() -> None:
            nonlocal poll_at, knows_processes
            wait()
            if self._host.now() >= poll_at and (self._host.must_exit or not knows_processes):
                self._unblock(members, wait)
                poll_at, knows_processes = self._host.now() + CHANGING_S, True

        runner.systemctl.run(poll_meanwhile, "stop", "--", *(each.name for each in members))
        runner.update(wait)
        self._kill_leftovers(members)

    def _unblock(self, stopping: Sequence[SetUnit], wait: Wait) -> None:
        """Stop the units whose stop jobs are deadlocked with the agent's. That can happen only
        while the agent itself is being stopped."""
        runner = self._runner
        runner.update(wait)
        graph = runner.known_graph(wait)
        helpers = [unit.name for unit in stopping if unit.name in runner.helper_units]
        if names := deadlocked(graph, helpers or runner.units):
            self._kill_leftovers(runner.members)
            words = ("stop", "--no-block", "--job-mode=ignore-dependencies", "--", *names)
            runner.systemctl.run(wait, *words)

    def _kill_leftovers(self, members: Sequence[SetUnit]) -> None:
        runner = self._runner
        for each in members:
            has_ended = runner.state_of(each.name).has_ended
            if has_ended and runner.has_processes(each.name, each.group):
                self._host.report_status(f"killing leftover processes of {each.name}")
                self._host.kill(each.name, each.group)

    def prepare_stop(self) -> None:
        """Decide which stop commands survive a kill. Call this before the first `stop`."""
        runner = self._runner
        active = [name for name, unit in runner.units.items() if unit.remains and unit.is_active]
        runner.external.prepare_stop(
            runner.units, [name for name in active if runner.is_empty(name)]
        )
        self._own = {
            name: [*self._host.processes(unit.group), *self._host.escaped(name, unit.group)]
            for name, unit in runner.units.items()
            if name in runner.external.spared and unit.is_active
        }

    def kill(self, timeout_s: float = IO_TIMEOUT_S) -> None:
        """Kill the set's processes. This needs neither systemd nor a container engine.

        A mount's umount survives, and so does a stop command that nothing can replace. Services
        with such a command come last, because examining their processes may take `timeout_s`."""
        runner = self._runner
        # The guard does not protect a slice that is still active, and the engine may be about to
        # start a container.
        for each in external_slices(runner.members):
            self._host.seal(each.group, is_sealed=True)
        spared = runner.external.spared
        kept = [each for each in runner.members if each.name in spared or each.role == "mount"]
        for each in runner.members:
            can_be_killed = each.name.endswith((".service", ".socket", ".slice"))
            if each.name.endswith(".slice") and (inner := inside(each, kept)):
                self._host.kill_except_groups(each.group, [m.group for m in inner])
            elif can_be_killed and each not in kept and not each.name.startswith(ADDRESS):
                self._host.kill(each.name, each.group)
        for each in runner.members:
            if each.name.startswith(ADDRESS):
                self._host.remove_address(each.name, each.group)
        self._kill_helpers()
        for name, _, _, group in kept:
            if name in spared:
                own = self._own.get(name, [] if spared[name] else None)
                self._host.kill_except_stop_commands(
                    name, group, own, timeout_s, was_empty=spared[name]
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
