"""The atomic file writer, and the mode and durability that each of its callers needs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftd.ha.base.plain_files import replace_file
from raftd.ha.disk.copy import write_file
from raftd.ha.local.files import Files
from raftd.ha.provision.own_files import OwnFiles

SAVED, RUN, DURABLE = "etc/raftd/elected", "run/raftd-elect", ["file", "rename", "directory"]
OWN = OwnFiles("a")


def write_settings(path):
    own = OwnFiles("a")
    own.settings = path
    own.write(path, "ttl = '5s'")


@pytest.mark.parametrize(
    "name, write, mode, expected",
    [
        (f"{SAVED}/a.hold", lambda files, _: files.save_hold(7), 0o644, DURABLE),
        (f"{SAVED}/a.users", lambda files, _: files.save_users({"b": "c"}), 0o644, ["rename"]),
        (f"{RUN}/a.check", lambda files, _: files.save_state("check", "{}"), 0o600, ["rename"]),
        ("a.res", lambda _, path: write_file(str(path), "x", 0o600), 0o600, DURABLE),
        ("a.toml", lambda _, path: write_settings(path), 0o600, DURABLE),
        ("a.d/a.conf", lambda _, path: OWN.write(path, "x"), 0o644, ["directory", *DURABLE]),
    ],
)
def test_each_file_has_its_mode_and_durability(tmp_path, monkeypatch, name, write, mode, expected):
    calls, replace, path = [], os.replace, tmp_path / name
    (tmp_path / RUN).mkdir(parents=True)

    def sync(file):
        descriptor = file if isinstance(file, int) else file.fileno()
        calls.append("directory" if Path(f"/proc/self/fd/{descriptor}").is_dir() else "file")

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "replace", lambda *paths: calls.append("rename") or replace(*paths))
    write(Files("a", str(tmp_path)), path)
    assert (calls, path.stat().st_mode & 0o777) == (expected, mode)


@pytest.mark.parametrize("call", ["fchmod", "fsync", "replace"])
def test_a_failed_write_leaves_only_the_old_file(tmp_path, monkeypatch, call):
    def fail(*_):
        raise OSError("the disk has failed")

    (path := tmp_path / ("x" * 255)).write_text("old")
    monkeypatch.setattr(os, call, fail)
    with pytest.raises(OSError, match="the disk has failed"):
        replace_file(str(path), b"new", 0o644, sync=True)
    assert [each.read_text() for each in tmp_path.iterdir() if each.is_file()] == ["old"]
