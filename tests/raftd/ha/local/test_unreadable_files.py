"""A file that cannot be read is unknown, and never counts as missing or empty."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.local.shared_disks import SharedDisks
from raftd.ha.systemd.mounts import Mounts
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads.set_records import RecordCopy
from tests.raftd.ha.unit_graph import APP, IP

SAVED = f"etc/raftd/elected/{APP}"
PERMIT = f"run/raftd-elect/{APP}"


@pytest.fixture
def files(tmp_path):
    (tmp_path / SAVED).parent.mkdir(parents=True)
    (tmp_path / PERMIT).parent.mkdir(parents=True)
    return Files(APP, str(tmp_path))


def make_unreadable(path):
    """Create a link to itself, which even root cannot open."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(path.name)


@pytest.mark.parametrize(
    ("path", "method"),
    [
        (f"{SAVED}.hold", "hold"),
        (f"{SAVED}.holder", "remote_hold"),
        (f"{SAVED}.set", "members"),
        (f"{SAVED}.storage", "storage_units"),
        (f"{PERMIT}.lease", "load_lease"),
        ("etc/systemd/system/raftd.target.wants", "elected"),
    ],
    ids=["hold", "holder", "set", "storage", "lease", "wants"],
)
def test_a_failed_read_raises_an_error_with_the_path(tmp_path, files, path, method):
    make_unreadable(tmp_path / path)
    read = getattr(Files(APP, str(tmp_path)), method)
    with pytest.raises(Unreadable) as raised:
        read()
    assert str(raised.value) == f"cannot read {tmp_path / path} (Too many levels of symbolic links)"


@pytest.mark.parametrize("content", [b"", b"0\n", b"7 8\n", b"\0\0\0", b"\xff", b"9" * 5000])
def test_a_corrupt_hold_is_unknown(tmp_path, files, content):
    (tmp_path / f"{SAVED}.hold").write_bytes(content)
    with pytest.raises(Unreadable, match="corrupt"):
        files.hold()


@pytest.mark.parametrize("lease", [None, 7])
def test_saving_a_hold_or_its_end_replaces_an_unreadable_file(tmp_path, files, lease):
    make_unreadable(tmp_path / f"{SAVED}.hold")
    files.save_hold(lease)
    assert files.hold() == lease


def test_the_lease_has_a_deadline_only_while_the_set_runs_outside_maintenance_mode(files):
    assert not files.has_deadline()
    files.save_lease(SavedLease(7, 100, Margins()), permits=True)
    assert files.has_deadline()
    files.mark_held(is_held=True)
    assert not files.has_deadline()
    files.mark_held(is_held=False)
    files.save_lease(SavedLease(7, None, Margins()), permits=False)
    assert not files.has_deadline()


def test_a_new_agent_replaces_its_unreadable_set(tmp_path, files):
    make_unreadable(tmp_path / f"{SAVED}.set")
    members = [SetUnit(APP, "elected"), SetUnit(IP, "address")]
    assert files.initial_members() == members[:1]
    assert files.save(members, {})
    assert files.members() == members


def test_an_exiting_agent_keeps_the_guard_closed_if_it_may_still_be_enabled(tmp_path, files):
    files.save_lease(SavedLease(7, None, Margins()), permits=False)
    make_unreadable(tmp_path / "etc/systemd/system/raftd.target.wants")
    assert files.retire()
    assert (tmp_path / PERMIT).read_text() == ""


@pytest.mark.system
def test_a_zombie_has_no_mounts():
    with subprocess.Popen(["true"]) as child:
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert read_mounts(f"/proc/{child.pid}") == []


def test_only_a_process_that_has_exited_has_no_mounts(tmp_path):
    assert read_mounts(str(tmp_path)) == []
    make_unreadable(tmp_path / "mountinfo")
    with pytest.raises(Unreadable):
        read_mounts(str(tmp_path))


def test_a_disk_counts_as_mounted_while_the_mounts_cannot_be_read():
    def mounts_of(source):
        raise Unreadable(Path("/proc/self/mountinfo"), "Too many open files")

    runner = SimpleNamespace(mounts=Mounts(disks=["srv.mount"]), source_of=lambda _: "/dev/sdb")
    disks = SharedDisks(runner, SimpleNamespace(mounts_of=mounts_of))
    assert disks.still_mounted(None) == ["srv.mount"]
    assert not disks.are_unused(None)


def test_a_damaged_copy_of_the_record_still_shows_that_the_set_has_run(files, tmp_path):
    path = tmp_path / f"{SAVED}.record"
    copy = RecordCopy("cluster", ("/var/lib/app",))
    files.save_record_copy(copy)
    assert files.record_copy() == copy
    path.write_text("{")
    assert files.record_copy() == RecordCopy()
    files.save_record_copy(None)
    assert files.record_copy() is None
    make_unreadable(path)
    assert files.record_copy() == RecordCopy()
