"""What the agent reads from its host: programs, address conflicts, processes and control groups."""

from __future__ import annotations

import os
import random
import subprocess

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.disk.directory import check_unused
from raftd.ha.local.files import Files
from raftd.ha.systemd import processes
from raftd.ha.systemd.processes import Groups, users_of


def test_a_program_on_a_mount_of_the_set_is_not_known_to_be_missing(tmp_path):
    files, mount = Files("app.service"), [f"{tmp_path}/data"]
    (tmp_path / "link").symlink_to("data/app")
    assert not any(files.is_missing(f"{tmp_path}/{each}", mount) for each in ("data/app", "link"))
    assert all(files.is_missing(f"{tmp_path}/{each}", []) for each in ("data/app", "link"))
    assert (files.is_missing("sh", []), files.is_missing("no-such-program", [])) == (False, True)


def test_only_mac_addresses_are_read_from_the_conflict_file_of_an_address(tmp_path):
    (directory := tmp_path / "run/raftd-address").mkdir(parents=True)
    (directory / "192.0.2.10").write_bytes(b"02:00:00:00:00:0a\n\xff\x1b[2J\n")
    os.mkfifo(directory / "192.0.2.11")
    found = [Files("a", str(tmp_path)).conflicts(f"192.0.2.{each}") for each in (10, 11, 12)]
    assert found == [["02:00:00:00:00:0a"], [], []]


@pytest.mark.system
def test_a_process_is_listed_as_a_user_of_its_working_directory(tmp_path):
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE) as process:
        assert users_of(str(tmp_path)) == [f"cat {process.pid}"]
        assert users_of(str(tmp_path)[:-1]) == []


@pytest.mark.system
def test_the_replica_daemon_does_not_prevent_the_import_of_a_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("raftd.ha.disk.directory._NEEDED", ())
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE) as process:
        monkeypatch.setattr(processes, "_group", lambda _: "/a.slice/raftd-replica@shop.service")
        check_unused(str(tmp_path))
        monkeypatch.setattr(processes, "_group", lambda _: "/a.slice/shop.service")
        with pytest.raises(Failure, match=f"is in use by cat {process.pid}"):
            check_unused(str(tmp_path))


@pytest.mark.parametrize("seed", range(8))
def test_a_control_group_is_found_however_systemd_escapes_it(tmp_path, seed):
    chance, groups, names = random.Random(seed), Groups(), ["io.slice", "io-a.slice", "cpu.service"]
    groups._top, groups._root = str(tmp_path), chance.choice(("", "/container"))
    path = tmp_path.joinpath(groups._root[1:], *(chance.choice(("", "_")) + n for n in names))
    group = "/".join([chance.choice(("", groups._root)), *names])
    assert not groups.may_be_populated(group)
    path.mkdir(parents=True)
    assert groups.may_be_populated(group), "it cannot be read"
    (path / "cgroup.procs").write_text("7\n")
    groups.kill(group)
    assert (groups.processes(group), (path / "cgroup.kill").read_text()) == ([7], "1")
