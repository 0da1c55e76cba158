"""`Uuids` knows the file system of each shared disk, and forgets what may have changed."""

from types import SimpleNamespace

import pytest

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.local.uuids import POLL_S, Uuids
from raftd.ha.systemd.mounts import Mounts
from tests.raftd.ha.agent.elections_host import FakeProbe

MOUNT = "srv.mount"


class Disk:
    """The host and the files of a set with one disk."""

    def __init__(self):
        self.time = 100.0
        self.reloads = 0
        self.mount_id = ""
        self.result = (0, "first\n")
        """The exit status and the output of blkid. Without a status, it hangs."""
        self.probes = []
        runner = SimpleNamespace(mounts=Mounts(identifiable=[MOUNT]), source_of=str)
        self.uuids = Uuids(runner, self, self)

    def now(self):
        return self.time

    def generation(self):
        return self.reloads

    def invocation(self, _mount):
        return self.mount_id

    def read_uuid(self, _device):
        probe = FakeProbe(*self.result)
        close = probe.close
        probe.close = lambda: self.probes.remove(probe) or close()
        self.probes.append(probe)
        return probe

    def wait(self):
        self.time += 1

    def known_after(self, seconds=0):
        self.time += seconds
        self.uuids.poll()
        self.uuids.poll()
        return self.uuids.known.get(MOUNT)


@pytest.fixture
def disk():
    disk = Disk()
    assert disk.known_after() == "first"
    return disk


@pytest.mark.parametrize("failure", [(2, "an error"), (0, "\n")])
def test_an_unmounted_disk_is_read_regularly_and_stays_known_until_a_reload(disk, failure):
    disk.result = (0, "second")
    assert [disk.known_after(POLL_S - 1), disk.known_after(1)] == ["first", "second"]
    disk.result = failure
    assert disk.known_after(POLL_S) == "second"
    disk.reloads += 1
    assert disk.known_after() is None
    disk.result = (0, "third")
    assert disk.known_after() is None
    disk.reloads += 1
    assert disk.known_after() == "third"


def test_a_mounted_disk_is_read_once_for_each_mount(disk):
    disk.mount_id = "1"
    disk.result = (2, "")
    assert disk.known_after() is None
    disk.result = (0, "second")
    assert [disk.known_after(), disk.known_after(POLL_S)] == [None, "second"]
    disk.result = (0, "third")
    disk.reloads += 1
    assert disk.known_after(POLL_S) == "second"
    disk.mount_id = "2"
    assert disk.known_after() == "third"
    disk.mount_id = ""
    disk.result = (2, "")
    assert disk.known_after() == "third"
    disk.reloads += 1
    assert disk.known_after() is None


def test_a_start_uses_no_earlier_result_and_does_not_wait_for_a_disk_that_hangs(disk):
    disk.result = (None, "")
    disk.known_after(POLL_S)
    disk.known_after(POLL_S)
    began = disk.time
    assert len(disk.probes) == 1
    assert (disk.uuids.read_now(disk.wait), disk.time - began) == (False, IO_TIMEOUT_S)
    disk.result = (0, "second")
    began = disk.time
    assert (disk.uuids.read_now(disk.wait), disk.uuids.known) == (True, {MOUNT: "second"})
    assert (disk.probes, disk.time - began) == ([], 1)


def test_a_start_knows_its_disks_only_if_each_of_them_is_identified(disk):
    runner = SimpleNamespace(mounts=Mounts(identifiable=[MOUNT, "lvm.mount"]), source_of=str)
    disk.read_uuid = lambda device: FakeProbe(0, "first") if device == MOUNT else FakeProbe(2)
    uuids = Uuids(runner, disk, disk)
    assert (uuids.read_now(disk.wait), uuids.known) == (False, {MOUNT: "first"})
    runner.mounts = Mounts()
    assert uuids.read_now(disk.wait)
