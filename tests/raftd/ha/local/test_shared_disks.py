"""Which mounts are a set's shared disks, and which processes `clear_disk` kills."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.ha.base.mount_table import Mount
from raftd.ha.local import disk_processes, namespaces
from raftd.ha.local.disk_processes import clear_disk, mounts_of
from raftd.ha.local.settings import Settings
from raftd.ha.local.setup import hazards_of, setup_of
from raftd.ha.local.shared_disks import SharedDisks
from raftd.ha.systemd.mounts import Mounts, find_mounts, foreign_disks
from raftd.ha.systemd.unit_set import BIND_MOUNTS, discover
from raftd.workloads.set_records import CONTAINERS, Claimant, SetRecord
from tests.raftd.ha.agent.steps import FENCED
from tests.raftd.ha.unit_graph import APP, BOOT, graph
from tests.support.paths import REPOSITORY

MOUNT = "srv.mount"
DUMP = "dump.service"
NEEDS_MOUNT = (f"{APP} pulls {MOUNT}", f"{APP} requires {MOUNT}", f"{MOUNT} is active")
HAS_USER = (f"{DUMP} pulls {MOUNT}", f"{DUMP} requires {MOUNT}", f"{DUMP} is active")
NO_SHARED_DISKS = {
    "bind": {"options": ("bind",)},
    "active-bind": {"hints": {BIND_MOUNTS: [MOUNT]}},
    "read-only": {"options": ("ro",)},
    "cluster": {"file_system": "gfs2"},
    "network": {"what": "server:/srv"},
    "boot": {"facts": [f"{BOOT} pulls {MOUNT}"]},
}


def discovered(facts=(), hints=None, **properties):
    """Return the names of the members, and the mounts of a set whose mount has a running user."""
    units = graph(*NEEDS_MOUNT, *HAS_USER, *facts)
    units.hints = hints or {}
    units.units[MOUNT] = units[MOUNT]._replace(**{"what": "/dev/sdb", **properties})
    members = discover(units, APP)
    return [member.name for member in members], find_mounts(units, members)


def test_a_shared_disk_belongs_to_the_set_although_another_unit_uses_it():
    members, mounts = discovered()
    assert (members, mounts.disks) == ([APP, MOUNT], [MOUNT])


@pytest.mark.parametrize("kind", NO_SHARED_DISKS)
def test_any_other_mount_stays_outside_the_set_while_another_unit_uses_it(kind):
    members, mounts = discovered(**NO_SHARED_DISKS[kind])
    assert (members, mounts.disks, mounts.contested) == ([APP], [], [])


def test_a_disk_that_two_sets_need_keeps_the_set_on_its_host_despite_a_fence():
    units = graph(*NEEDS_MOUNT, *HAS_USER)
    units.units[MOUNT] = units[MOUNT]._replace(what="/dev/sdb")
    members = discover(units, APP, others=[DUMP], fences=True)
    mounts = find_mounts(units, members)
    assert (mounts.disks, mounts.contested) == ([], [MOUNT])

    setup = setup_of(members, mounts, Settings(FENCED), {}, hazards=(), local_data=())
    holder = Claimant("node1", "machine1", "cluster")
    record = SetRecord(APP).claimed(holder, 1, setup, is_fenced=True)
    assert (record.data_node, record.claim.in_use) == ("node1", (MOUNT,))


def test_only_the_running_units_that_require_a_disk_are_stopped_with_it():
    wants = ("cache.service pulls srv.mount", "cache.service is active")
    stopped = ("idle.service pulls srv.mount", "idle.service requires srv.mount")
    units = graph(*NEEDS_MOUNT, *HAS_USER, *wants, *stopped)
    runner = SimpleNamespace(
        mounts=Mounts(disks=[MOUNT]), units={MOUNT: units[MOUNT]}, known_graph=lambda _: units
    )
    assert SharedDisks(runner, None).running_users(None) == [DUMP]


def test_the_processes_are_not_listed_while_the_host_has_the_mount(monkeypatch):
    mount = Mount("1", "8:16", "/", "/srv", True, "ext4", "/dev/sdb")
    monkeypatch.setattr(disk_processes, "read_mounts", lambda: [mount])
    monkeypatch.setattr(namespaces, "list_names", lambda _: pytest.fail("/proc was listed"))
    assert mounts_of("/dev/sdb") == ("8:16", ("/srv",))


def test_drbd_is_foreign_unless_raftd_manages_it():
    on_drbd = f"{MOUNT} pulls dev-drbd0.device"
    assert foreign_disks(graph(on_drbd), [APP, MOUNT]) == {MOUNT}
    assert not foreign_disks(graph(on_drbd, f"{MOUNT} requires raftd-disk@a.service"), [MOUNT])


def test_unprotected_containers_and_foreign_drbd_are_hazards():
    assert hazards_of(Mounts(), {"drbd@a.service"}, ()) == ("drbd@a.service",)
    assert hazards_of(Mounts(), (), ["it runs outside a slice"]) == (CONTAINERS,)


# ---- real mount namespaces, in which a tmpfs stands in for the disk

SOURCE = "/dev/raftd-test-disk"


def _start(*prefix, directory):
    words = [*prefix, "sh", "-ec", f"cd {directory}; echo; exec sleep 600"]
    process = subprocess.Popen(words, stdout=subprocess.PIPE)
    assert process.stdout.readline()
    return process


def _is_killed(process):
    """Return whether SIGKILL has been sent. It takes precedence over the SIGTERM that follows."""
    process.terminate()
    return process.wait() == -9


def _try(other_mount):
    assert os.getpid() == 1  # Only the processes of this test are visible.
    script = f"mkdir disk other; mount -t tmpfs {SOURCE} disk; mkdir disk/inner"
    subprocess.run(["sh", "-ec", script], check=True)
    if other_mount != "none":
        subprocess.run(["mount", "--bind", "disk", other_mount], check=True)
    users = [_start(directory="disk"), _start("unshare", "--mount", directory="disk")]
    bystander = _start(directory=".")
    disk = f"{Path.cwd()}/disk"
    assert disk in mounts_of(SOURCE).directories

    clear_disk(SOURCE, disk, [disk])
    assert [_is_killed(user) for user in users] == [other_mount != "other"] * 2
    assert not _is_killed(bystander)


@pytest.mark.system
@pytest.mark.parametrize("other_mount", ["none", "disk/inner", "other"])
def test_users_are_killed_unless_the_host_mounts_the_disk_outside_the_set(tmp_path, other_mount):
    isolated = ["unshare", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*isolated, "true"], check=False).returncode:
        pytest.skip("needs root and mount namespaces")
    code = f"from {__name__} import _try; _try({other_mount!r})"
    environment = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
    words = [*isolated, sys.executable, "-c", code]
    subprocess.run(words, cwd=tmp_path, env=environment, check=True)


@pytest.mark.parametrize(("other", "kills"), [("/srv/inner", 1), ("/srv2", 0), ("/", 0)])
def test_a_mount_outside_the_set_prevents_the_kill(monkeypatch, other, kills):
    devices = []
    mounts = disk_processes.DiskMounts("8:16", ("/srv", other))
    monkeypatch.setattr(disk_processes, "mounts_of", lambda _: mounts)
    monkeypatch.setattr(disk_processes, "kill_users", lambda *device: devices.append(device))
    clear_disk("/dev/sdb", "/srv", ["/srv"])
    assert devices == [(8, 16)] * kills
