"""`DiskChecks` runs the checks that access files, so that a slow disk cannot delay a status."""

from __future__ import annotations

import trio

from raftd.findings import Fact
from raftd.free_space import lacks_inodes
from raftd.node.admin.log_view import LogView
from raftd.node.core import Core
from raftd.node.diagnosis import host, inventory, units
from raftd.node.diagnosis.lags import LagCheck, Lags
from raftd.workloads.host_records import Inventory

DISK_TIMEOUT_S = 0.1
"""The longest time that a status request waits for a disk."""
BACKUPS_TIMEOUT_S = 5.0


class DiskChecks:
    def __init__(self, core: Core, log: LogView) -> None:
        self._core = core
        self._name = core.state.name
        self._lag_check = LagCheck(core, log)
        self.lags = Lags([], [], {})
        self.space_command = host.show_space(core.disk.path)
        """The command that shows what the disk lacks if it is full."""
        self.inventory: Inventory | None = None
        self._of_host: list[Fact] = []
        self._of_backups: list[Fact] = []
        self._one_thread = trio.CapacityLimiter(1)
        self._done: trio.Event | None = None
        """Set when the running check completes. None while no check is running."""

    def facts(self) -> list[Fact]:
        return self._of_host + self._of_backups

    async def refresh(self, _is_local: bool) -> None:
        """Update `facts` and `lags`. If the checks are slow, the next status has their result."""
        if self._done is None:
            self._done = trio.Event()
            self._core.scheduler.in_task(self._check, self._done)
        with trio.move_on_after(DISK_TIMEOUT_S):
            await self._done.wait()

    async def _check(self, done: trio.Event) -> None:
        core = self._core
        self._of_host = await core.scheduler.in_thread(self._check_host, core.disk.size_bytes)
        self.lags = await self._lag_check.check()
        await self._check_backups()
        self._done = None
        done.set()

    def _check_host(self, used_bytes: int) -> list[Fact]:
        """Check the free disk space, raftd's systemd units and the jobs. This runs in a thread."""
        core = self._core
        self.inventory = inventory.read(self._name)
        show = host.show_inodes if lacks_inodes(core.disk.path) else host.show_space
        self.space_command = show(core.disk.path)
        return host.space(core.disk.path, used_bytes) + units.examine(self._name, core.wall_clock())

    async def _check_backups(self) -> None:
        if not await self._core.scheduler.in_thread(host.has_backups, self._name):
            self._of_backups = []
            return
        # They may be on a network file system that hangs. The node must still be able to stop.
        with trio.move_on_after(BACKUPS_TIMEOUT_S):
            self._of_backups = await trio.to_thread.run_sync(
                host.backups,
                self._name,
                self._core.wall_clock(),
                abandon_on_cancel=True,
                limiter=self._one_thread,
            )
