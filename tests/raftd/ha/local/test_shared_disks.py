"""Which mounts are a set's shared disks, and which processes `clear_disk` kills."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftd.ha.local import disk_processes
from raftd.ha.local.disk_processes import clear_disk, mounts_of
from raftd.ha.local.setup import hazards_of
from raftd.ha.systemd.mounts import Mounts, find_mounts, foreign_disks
from raftd.ha.systemd.unit_set import BIND_MOUNTS, discover
from raftd.workloads.set_records import CONTAINERS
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
