"""Hosts for elections.py whose unit keeps its data on a shared disk, or in a local directory.

`DiskWorld` fails a test as soon as two hosts use the shared disk, or a host starts the unit on
other storage than that of the unit's previous start.
"""

from __future__ import annotations

from functools import partial

import pytest

from raftd.ha.local.disk_processes import DiskMounts
from raftd.ha.local.settings import Settings
from raftd.workloads import set_records
from tests.raftd.ha.agent import elections
from tests.raftd.ha.agent.elections import UNIT, Machine, World
from tests.raftd.ha.agent.elections_host import FakeCommand, FakeFiles, FakeHost, FakeProbe, dawdle
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import USUAL

MOUNT = "srv-app.mount"
DIRECTORY = "/srv/app"
DEVICE = "/dev/sdb"
SHARED = "uuid-of-the-shared-disk"
IP = "192.0.2.10"


@pytest.fixture
def disk_world(make_world, monkeypatch):
    monkeypatch.setattr(elections, "World", DiskWorld)
    monkeypatch.setattr(elections, "Machine", DiskMachine)
    monkeypatch.setattr(elections, "FakeHost", DiskHost)
    monkeypatch.setattr(elections, "FakeFiles", DiskFiles)

    def disk_world(margins=USUAL, everywhere=None, **differences):
        """node1 runs the unit with an address and the shared disk. `everywhere` has attributes for
        all machines, and each keyword has those of one machine."""
        world = make_world(*NODES)
        for name, machine in world.machines.items():
            machine.settings = Settings(margins)
            machine.needs_address = True
            for attribute, value in {**(everywhere or {}), **differences.get(name, {})}.items():
                assert hasattr(machine, attribute)
                setattr(machine, attribute, value)
            machine.boot()
            world.run(1)
        assert world.running() == ["node1"]
        return world

    return disk_world


class DiskWorld(World):
    def __init__(self, *arguments):
        self.storage = None
        """The `DiskMachine.storage` with the current data. None lets the next start choose it."""
        self.most_users = 1
        """How many hosts may use the shared disk at a time."""
        super().__init__(*arguments)

    def check(self):
        super().check()
        users = self.disk_users()
        assert len(users) <= self.most_users, f"at {self.now:.2f} s, {users} use the disk"

    def disk_users(self):
        machines = self.machines.values()
        return [each.name for each in machines if each.mount_points and each.uuid == SHARED]

    def record(self):
        keys = set_records.keys_read(UNIT)
        items = self.do(partial(self.nodes.items, keys))
        return set_records.load(UNIT, items.get, self.nodes.cluster.cluster_id.hex())

    def edit_record(self, edit):
        """Replace the record with the result of `edit`, as `raftctl units record` does."""
        old = self.record()
        for key, value in edit(old).changes(old).items():
            self.put(key, value)


class DiskMachine(Machine):
    def __init__(self, world, name):
        super().__init__(world, name)
        self.machine_id = f"machine-of-{name}"
        self.has_mount = True
        """The unit requires MOUNT."""
        self.uuid = SHARED
        """The file system on this host's DEVICE."""
        self.hides_uuid = False
        """The UUID is readable only while the disk is mounted, as that of an LVM volume is."""
        self.is_mounted = False
        self.mounts = 0
        """How often the disk has been mounted."""
        self.has_user = False
        """A process outside the set prevents the unmount until it is killed."""
        self.is_busy = False
        """A process that cannot be killed prevents the unmount."""
        self.has_outside_mount = False
        """An administrator has also mounted the file system on /mnt/copy."""

    @property
    def mount_points(self):
        return (DIRECTORY,) * self.is_mounted + ("/mnt/copy",) * self.has_outside_mount

    @property
    def storage(self):
        """Where the unit's data goes."""
        return self.uuid if self.is_mounted else self.machine_id

    def boot(self):
        self.heal()
        if self.settings.margins.fences:
            self.watchdog.start()
        self.elect()

    def power_off(self):
        super().power_off()
        self.is_mounted = self.has_user = self.is_busy = self.has_outside_mount = False

    def ask(self, word, *names):
        if not self.systemd_hangs and word == "start" and self.files.permits():
            if self.has_mount and not self.is_mounted:
                self.is_mounted = True
                self.mounts += 1
            if names == (MOUNT,):
                return
        super().ask(word, *names)
        is_in_use = self.has_user or self.is_busy or self.has_processes
        if not self.systemd_hangs and word == "stop" and MOUNT in names and not is_in_use:
            self.is_mounted = False

    def start(self):
        world = self.world
        assert world.storage in {None, self.storage}, f"{self.name} starts without the data"
        world.storage = self.storage
        super().start()


class DiskCommand(FakeCommand):
    def close(self):
        output = super().close()
        if self._verb == "list-units" and self._has_begun:
            output += f"\n{MOUNT} loaded {self._machine.is_mounted}"
        return output

    def _show(self, name):
        machine = self._machine
        if name == MOUNT:
            return (
                f"Id={MOUNT}\nLoadState=loaded\nFragmentPath=/etc/fstab\nControlGroup={MOUNT}\n"
                f"ActiveState={'active' if machine.is_mounted else 'inactive'}\n"
                f"What={DEVICE}\nType=ext4\nOptions=rw\nRequiredBy={UNIT * machine.has_mount}"
            )
        shown = super()._show(name)
        if name == UNIT and machine.has_mount:
            shown += f"\nRequires={MOUNT}"
        return shown


class DiskHost(FakeHost):
    def start_systemctl(self, *words):
        dawdle(self._machine)
        self._commands.append(DiskCommand(self._machine, words))
        return self._commands[-1]

    def processes(self, group):
        return [] if group == MOUNT else super().processes(group)

    def local_data(self, processes, units):
        directories = super().local_data(processes, units)
        is_covered = MOUNT in units and self._machine.is_mounted
        return set_records.staying(directories, [DIRECTORY] * is_covered)

    def mounts_of(self, source):
        mount_points = self._machine.mount_points
        return DiskMounts("8:16", mount_points) if mount_points else DiskMounts()

    def clear_disk(self, source, directory, set_directories):
        if not self._machine.has_outside_mount:
            self._machine.has_user = False
        return FakeProbe(0)

    def read_uuid(self, device):
        machine = self._machine
        if machine.hides_uuid and not machine.is_mounted:
            return FakeProbe(2)
        return FakeProbe(0, f"{machine.uuid}\n")


class DiskFiles(FakeFiles):
    def machine_id(self):
        return self._machine.machine_id

    def invocation(self, unit):
        machine = self._machine
        if unit == MOUNT:
            return str(machine.mounts) if machine.is_mounted else ""
        return super().invocation(unit)
