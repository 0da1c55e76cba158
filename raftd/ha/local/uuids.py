"""`Uuids`: reads the UUIDs of the file systems on a set's shared disks, without mounting them.

blkid runs in child processes, because a disk may hang. A UUID that cannot be read is unknown.
"""

from __future__ import annotations

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.wait import Wait
from raftd.ha.local.command import Command
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner

POLL_S = 20.0
"""How often a disk that is not mounted is read."""


class Uuids:
    def __init__(self, runner: Runner, host: Host, files: Files) -> None:
        self._runner = runner
        self._host = host
        self._files = files
        self.known: dict[str, str] = {}
        """The UUID of each mount. That of a closed LVM or LUKS volume stays known until systemd is
        reloaded, so that a host with the wrong volume does not try to start the set repeatedly."""
        self._probes: dict[str, Command] = {}
        self._mounted: dict[str, str] = {}
        """The invocation ID of each mount that was active when its last probe began."""
        self._generation = files.generation()
        self._poll_at = 0.0

    def poll(self) -> None:
        """Collect the results, and start the probes that are due. This never waits."""
        self._collect()
        if self._files.generation() != self._generation:
            self._generation = self._files.generation()
            self.known = {mount: self.known[mount] for mount in self._mounted.keys() & self.known}
            self._poll_at = 0.0
        is_due = self._host.now() >= self._poll_at
        if is_due:
            self._poll_at = self._host.now() + POLL_S
        for mount in self._runner.mounts.identifiable:
            invocation = self._files.invocation(mount)
            if not invocation:
                self._mounted.pop(mount, None)
                if is_due:
                    self._probe(mount)
            elif invocation != self._mounted.get(mount):
                # An administrator may have created another file system in maintenance mode.
                self._mounted[mount] = invocation
                self.known.pop(mount, None)
                self._probe(mount)
            elif is_due and mount not in self.known:
                self._probe(mount)

    def read_now(self, wait: Wait) -> bool:
        """Read all UUIDs again, and return whether all of them are known."""
        self.close()
        self.known = {}
        self._poll_at = 0.0
        self.poll()
        give_up_at = self._host.now() + IO_TIMEOUT_S
        while self._probes and self._host.now() < give_up_at:
            wait()
            self._collect()
        return all(mount in self.known for mount in self._runner.mounts.identifiable)

    def close(self) -> None:
        """End the probes that are still running."""
        while self._probes:
            _, probe = self._probes.popitem()
            probe.close()

    def _probe(self, mount: str) -> None:
        if mount not in self._probes:
            self._probes[mount] = self._host.read_uuid(self._runner.source_of(mount))

    def _collect(self) -> None:
        for mount, probe in list(self._probes.items()):
            if probe.has_exited():
                del self._probes[mount]
                uuid = probe.close().strip()
                if probe.status == 0 and uuid:
                    self.known[mount] = uuid
