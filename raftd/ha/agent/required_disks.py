"""`RequiredDisks`: compares this host's set with the entries of raftd.workloads.disk_users."""

from __future__ import annotations

from contextlib import suppress

from raftd.client.values import Put
from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.local.runner import Runner
from raftd.ha.systemd.unit_set import disks_in
from raftd.workloads import disk_users, keys

POLL_S = 5.0
"""How often a standby reads the entries. It needs them only to publish its status."""


class RequiredDisks:
    def __init__(self, runner: Runner, queue: Queue) -> None:
        self._runner = runner
        self._queue = queue
        self._prefix = keys.disks_of(queue.unit)
        self._entries: dict[str, str] = {}
        self._poll_at = 0.0

    @property
    def vetoes(self) -> list[str]:
        """A message for each recorded disk that this host's set lacks, as of the last read."""
        lacking = disk_users.lacking(self._entries, disks_in(self._runner.members))
        return [disk_users.advice(self._queue.unit, disk) for disk in lacking]

    def poll(self, now: float) -> None:
        if now >= self._poll_at:
            self._poll_at = now + POLL_S
            with suppress(CallFailed):
                self._read()

    def confirm(self) -> bool:
        """Return whether the set has all its disks, and if so, record them. Raises CallFailed.

        The caller has the locks of the disks. Existing entries are written again, so that a
        concurrent `raftctl disks separate` either sees those locks or fails its comparison."""
        self._read()
        if self.vetoes:
            return False
        own_disks = disks_in(self._runner.members)
        if entries := [Put(self._prefix + disk, when) for disk, when in own_disks.items()]:
            self._queue.write(*entries)
        return True

    def _read(self) -> None:
        self._entries = {
            item.key.removeprefix(self._prefix): item.value.decode(errors="replace")
            for item in self._queue.page(self._prefix).items
        }
