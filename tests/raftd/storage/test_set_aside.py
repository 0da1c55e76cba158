"""Data that a running node sets aside is durable before the node discards its own copy."""

from __future__ import annotations

from contextlib import closing

from raftd.raft.persistent import HardState
from raftd.storage import backup
from raftd.storage.backup import Backup
from tests.raftd.storage.node import entries, metadata, open_disk
from tests.raftd.storage.simulation import SimulatedFiles


def test_replaceable_files_are_kept_durably_even_if_one_is_missing():
    files = SimulatedFiles()
    disk = open_disk(files)
    assert disk.replaceable_files() == []
    for index in range(1, 4):
        disk.save(HardState(1), entries(index, index, 1, 3000))
    files.put(path := disk.snapshot_path(), b"state")
    disk.adopt_snapshot(path, metadata(2))
    missing, *others = disk.replaceable_files()
    assert [path.suffix for path in others] == [".seg", ".snap", ".meta"]
    expected = {path.name: files.image()[path] for path in others}
    files.unlink(missing)

    aside = disk.set_aside(0)
    aside.keep([missing, *others])
    durable = next(files.power_cuts(files.dice))
    assert {p.name: data for p, data in durable.items() if p.parent == aside.path} == expected
    aside.keep(others)


def test_a_kept_state_is_a_durable_backup(tmp_path):
    files = SimulatedFiles()
    with closing(open_disk(files)) as disk:
        files.put(copy := disk.snapshot_path(), b"state")
        about = Backup("ab" * 16, 7, 1, {}, "a", "1.0", 1)
        kept = disk.set_aside(0).keep_state(copy, about)
        durable = next(files.power_cuts(files.dice))
    assert files.handles == {}
    (tmp_path / "backup").write_bytes(durable[kept])
    assert backup.verify(tmp_path / "backup")._replace(sha256="") == about._replace(size=5)
