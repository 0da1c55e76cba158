"""`replace_content` never leaves a mixture of old and new data with which a node could start."""

from __future__ import annotations

import shutil
from pathlib import Path

from raftd.offline.replacing import NEW, is_unfinished, replace_content
from raftd.storage.files import REAL_FILES, RealFiles
from tests.support.syncs import Syncs

NAMES = ("node-id", "keys", "port-authority", "standing", "peers", "hard-state", "wal", "snapshots")
OLD_DATA = dict.fromkeys((*NAMES, "state"), "old")
NEW_DATA = dict.fromkeys(NAMES, "new")


def write(directory: Path, data: dict[str, str]) -> None:
    directory.mkdir()
    for name, text in data.items():
        (directory / name).write_text(text)


def read(directory: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in directory.iterdir() if path.is_file()}


def test_each_step_is_durable_and_an_interrupted_replacement_can_be_finished(tmp_path, monkeypatch):
    data = tmp_path / "data"
    write(data, OLD_DATA)
    write(data / NEW, NEW_DATA)
    syncs = Syncs(monkeypatch, data)
    crashes = []

    def crash(*_):
        assert syncs.unsynced() == set()
        crashes.append(shutil.copytree(data, tmp_path / str(len(crashes))))

    syncs.before_change = crash
    with monkeypatch.context() as patch:
        patch.setattr(RealFiles, "rmdir", crash)
        replace_content(REAL_FILES, data, data / "old")
    syncs.before_change = lambda *_: None

    first, *unfinished, last = crashes
    assert (read(first), is_unfinished(REAL_FILES, first)) == (OLD_DATA, False)
    assert (read(last), is_unfinished(REAL_FILES, last)) == (NEW_DATA, False)
    assert len(unfinished) == len(OLD_DATA) + len(NEW_DATA) - 1
    for crashed in unfinished:
        assert not (crashed / "node-id").exists()
        assert is_unfinished(REAL_FILES, crashed)
        replace_content(REAL_FILES, crashed, crashed / "old")
        assert (read(crashed), read(crashed / "old")) == (NEW_DATA, OLD_DATA)


def test_a_directory_that_has_only_lost_its_identity_is_not_an_unfinished_replacement(tmp_path):
    write(tmp_path / "data", {"hard-state": "old"})
    assert not is_unfinished(REAL_FILES, tmp_path / "data")
