"""Which mounts belong to a disk, and which processes are killed for it, in a fake /proc."""

import struct
from types import SimpleNamespace

import pytest

from raftd.ha.base.mount_table import Mount
from raftd.ha.local import disk_processes, namespaces
from raftd.ha.local.disk_processes import DiskMounts, clear_disk, kill_users, mounts_of

DISK = Mount("1", "8:16", "/", "/srv", True, "ext4", "/dev/raftd-test")
OTHER = Mount("2", "8:0", "/", "/", True, "ext4", "/dev/raftd-other")


def test_a_disk_is_found_by_its_device_in_any_mount_namespace(monkeypatch):
    host_mounts = [OTHER]
    monkeypatch.setattr(disk_processes, "read_mounts", lambda: host_mounts)
    monkeypatch.setattr(namespaces, "all_mounts", list)
    assert mounts_of(DISK.source) == DiskMounts()
    monkeypatch.setattr(namespaces, "all_mounts", lambda: [DISK])
    assert mounts_of(DISK.source) == DiskMounts("8:16")
    host_mounts += [DISK, DISK._replace(directory="/mnt", source="none")]
    assert mounts_of(DISK.source) == DiskMounts("8:16", ("/srv", "/mnt"))
    assert mounts_of("none") == DiskMounts()


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        (DiskMounts(), []),
        (DiskMounts("8:16", ("/srv",)), ["kill"]),
        (DiskMounts("8:16"), ["kill", "evict"]),
    ],
)
def test_other_namespaces_lose_a_disk_only_after_the_host_has_unmounted_it(
    monkeypatch, mounts, expected
):
    steps = []
    monkeypatch.setattr(disk_processes, "mounts_of", lambda _: mounts)
    monkeypatch.setattr(disk_processes, "kill_users", lambda *_: steps.append("kill"))
    monkeypatch.setattr(namespaces, "evict", lambda *_: steps.append("evict"))
    clear_disk(DISK.source, "/srv", ["/srv", "/var/other"])
    assert steps == expected


def test_each_user_of_a_disk_is_killed_once_even_if_it_forks_during_the_search(monkeypatch):
    own, by_file, by_directory, by_mapping, unreadable, bystander, child = "2345678"
    pids = ["1", own, by_file, by_directory, by_mapping, unreadable, bystander, "self"]
    on_disk = {f"/proc/{pid}/cwd" for pid in ("1", own, by_directory, child, "self")}
    on_disk.add(f"/proc/{by_file}/fd/3")
    killed = []

    def statx(_directory, path, _flags, _mask, status):
        is_unreadable = path.startswith(f"/proc/{unreadable}/".encode())
        minor = 16 if is_unreadable or path.decode() in on_disk else 0
        struct.pack_into("II", status, disk_processes._STATX_DEVICE_OFFSET, 8, minor)
        return -1 if is_unreadable else 0

    def kill(pid, _signal):
        assert str(pid) not in killed
        killed.append(str(pid))
        pids.append(child)

    def names_in(path):
        return list(pids) if path == "/proc" else ["3"]

    def text_of(path):
        return "r-xp 0 08:10 12 /srv/program" if path == f"/proc/{by_mapping}/maps" else ""

    library = SimpleNamespace(statx=statx)
    monkeypatch.setattr(disk_processes.ctypes, "CDLL", lambda _: library)
    monkeypatch.setattr(disk_processes, "os", SimpleNamespace(kill=kill, getpid=lambda: int(own)))
    monkeypatch.setattr(disk_processes, "names_in", names_in)
    monkeypatch.setattr(disk_processes, "text_of", text_of)
    kill_users(8, 16)
    assert sorted(killed) == [by_file, by_directory, by_mapping, child]
