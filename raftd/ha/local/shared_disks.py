"""`SharedDisks`: takes a set's shared disks away from their other users when the set stops.

Another host mounts a disk as soon as the stop is complete. A successful unmount does not prove that
the disk is unused, because a bind mount or a container can keep its file system mounted.
"""

from __future__ import annotations

from collections.abc import Iterable

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.base.text import clean
from raftd.ha.base.wait import Wait
from raftd.ha.local.command import Command
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.systemd.mounts import mount_point


class SharedDisks:
    def __init__(self, runner: Runner, host: Host) -> None:
        self._runner = runner
        self._host = host
        self._killers: dict[str, Command] = {}
        """The child process that kills the users of each disk."""
        self.outside_mounts: tuple[str, ...] = ()
        """The mount points outside the running set that would keep one of its disks in use."""
        self._at_boot: dict[str, bool] = {}
        """Whether the host mounts each directory at boot, as of `Runner.generation`."""
        self._generation: int | None = None

    def running_users(self, wait: Wait) -> list[str]:
        """Return the running units that require one of the mounted disks."""
        runner = self._runner
        mounted = self._mounted()
        dependents: set[str] = set()
        for disk in mounted:
            dependents.update(runner.units[disk].pulled_by)
        graph = runner.known_graph(wait)
        graph.load(dependents)
        running = [name for name in sorted(dependents - mounted) if not graph[name].has_ended]
        return [name for name in running if not mounted.isdisjoint(graph[name].requires)]

    def prepare_unmount(self, wait: Wait) -> None:
        """Kill the processes that still use a mounted disk."""
        if mounted := self._mounted():
            self._kill_and_wait(mounted, wait)

    def clear(self, wait: Wait) -> list[str]:
        """After the unmount, kill what still uses a disk. Describe the disks that stay in use."""
        disks = self._runner.mounts.disks
        if in_use := self._in_use(disks, wait):
            self._kill_and_wait(in_use, wait)
            in_use = self._in_use(disks, wait)
        return [clean(f"{disk} (still mounted {where})") for disk, where in in_use.items()]

    def still_mounted(self, wait: Wait) -> list[str]:
        """Return the set's own disks that are mounted anywhere on this host."""
        return list(self._in_use(self._runner.mounts.disks, wait))

    def are_unused(self, wait: Wait) -> bool:
        """Return whether none of the disks that the set needs is mounted on this host."""
        mounts = self._runner.mounts
        return not self._in_use([*mounts.disks, *mounts.contested], wait)

    def find_outside_mounts(self, wait: Wait) -> None:
        """Update `outside_mounts`."""
        inside = tuple(f"{directory}/" for directory in self._set_directories())
        outside = []
        for disk in sorted(self._mounted()):
            try:
                _, directories = self._host.mounts_of(self._runner.source_of(disk))
            except Unreadable:
                return  # The previous result stays.
            others = [path for path in directories if not f"{path}/".startswith(inside)]
            if not self._is_of_host(others, wait):
                outside += others
        self.outside_mounts = tuple(map(clean, outside))

    def kill_users(self) -> None:
        """Begin to kill the users of the mounted disks. This never waits."""
        self._kill(self._mounted())

    def _mounted(self) -> set[str]:
        runner = self._runner
        return {disk for disk in runner.mounts.disks if not runner.units[disk].has_ended}

    def _in_use(self, disks: Iterable[str], wait: Wait) -> dict[str, str]:
        """Return where each disk is still mounted. A file system that the host also mounts at boot,
        such as that of a btrfs subvolume, is the host's own, and does not count."""
        places = {}
        for disk in disks:
            try:
                device, directories = self._host.mounts_of(self._runner.source_of(disk))
            except Unreadable as error:
                places[disk] = f"as far as is known: {error}"
                continue
            if not device:
                continue
            if self._is_of_host([path for path in directories if path != mount_point(disk)], wait):
                continue
            places[disk] = f"on {directories[0]}" if directories else "in another mount namespace"
        return places

    def _is_of_host(self, directories: Iterable[str], wait: Wait) -> bool:
        """Return whether the host mounts one of these directories at boot."""
        runner = self._runner
        if self._generation != runner.generation:
            self._generation = runner.generation
            self._at_boot = {}
        for path in directories:
            if path not in self._at_boot:  # systemctl accepts a mount point for a mount's name.
                self._at_boot[path] = path == "/" or runner.graph(wait).starts_at_boot(path)
            if self._at_boot[path]:
                return True
        return False

    def _set_directories(self) -> list[str]:
        return [mount_point(name) for name in self._runner.units if name.endswith(".mount")]

    def _kill_and_wait(self, disks: Iterable[str], wait: Wait) -> None:
        self._kill(disks)
        give_up_at = self._host.now() + IO_TIMEOUT_S
        while self._reap() and self._host.now() < give_up_at:
            wait()

    def _kill(self, disks: Iterable[str]) -> None:
        runner = self._runner
        self._reap()
        directories = self._set_directories()
        for disk in sorted(disks):
            if disk not in self._killers:
                source = runner.source_of(disk)
                self._killers[disk] = self._host.clear_disk(source, mount_point(disk), directories)

    def _reap(self) -> bool:
        """Collect the child processes that have exited, and return whether any are left."""
        for disk, killer in list(self._killers.items()):
            if killer.has_exited():
                self._killers.pop(disk).close()
        return bool(self._killers)
