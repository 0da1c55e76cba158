"""`raftd recover --stale` saves the keys of a directory that cannot be repaired."""

from __future__ import annotations

import random
import re
import shlex
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftd.raft.configuration import Configuration
from raftd.raft.log import EntryType
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.state_machine import sqlite
from raftd.state_machine.replay import committed
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import backup
from raftd.storage.disk import DirectoryDamaged, Disk
from raftd.wire import record
from tests.raftd.offline.node import LAST, MEMBERS, configuration, put, raftd, reopen, value
from tests.raftd.storage.node import configuration_entry, metadata

SAVED = LAST + 5
"""The last entry of the log. The state has only applied the entries up to LAST."""


@pytest.fixture
def compacted(directory: Path) -> Path:
    """A directory whose log lacks its first entries, and whose state lacks the last ones."""
    disk = reopen(directory)
    disk.save(None, [put(index) for index in range(LAST + 1, SAVED + 1)])
    disk.compact(20)
    assert disk.first_index > 1
    disk.close()
    return directory


def flip(file: Path, offset: int) -> None:
    data = bytearray(file.read_bytes())
    data[offset] ^= 0x10
    file.write_bytes(data)


def corrupt_snapshot(directory: Path) -> None:
    flip(next(directory.glob("snapshots/*.snap")), 3000)


def content(directory: Path) -> dict[Path, bytes]:
    files = [path for path in directory.rglob("*") if path.is_file() and path.name != "lock"]
    return {path: path.read_bytes() for path in files}


def keys_in(file: Path) -> dict[bytes, int]:
    query = "SELECT items.key, value FROM items JOIN events ON id = event"
    with closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as connection:
        return {key: int(number) for key, number in connection.execute(query)}


def keys_after(last: int) -> dict[bytes, int]:
    return {f"key{index % 10}".encode(): index for index in range(1, last + 1)}


def test_the_advice_for_a_corrupt_snapshot_leads_to_a_restored_node(
    compacted: Path, tmp_path: Path
) -> None:
    corrupt_snapshot(compacted)
    before = content(compacted)
    with pytest.raises(DirectoryDamaged, match="raftd recover DIR --to FILE --stale"):
        reopen(compacted)
    for command in ("inspect", "recover"):
        assert "raftd recover DIR --to FILE --stale" in raftd(command, compacted).stderr
    (advice,) = re.findall(r"`raftd (recover .* --stale)`", raftd("repair", compacted).stderr)
    saved = raftd(*shlex.split(advice.replace("~", str(tmp_path))))
    assert saved.exit_code == 0
    assert content(compacted) == before

    file = tmp_path / "raftd.stale.db"
    assert f"raftd restore {file}" in saved.stdout
    info = backup.verify(file)
    assert info.is_marked_stale
    assert (info.last_included_index, info.members) == (SAVED, MEMBERS)
    assert "unknown; pass --members" not in saved.stdout
    restored = raftd("restore", file, "--config", configuration(tmp_path, "n1"))
    assert "is a stale backup" in restored.stderr
    assert int(value(tmp_path / "new" / "n1", b"key5")) == SAVED


def test_the_write_ahead_log_of_a_killed_node_is_saved_and_stays_unchanged(
    compacted: Path, tmp_path: Path
) -> None:
    with closing(SqliteState(compacted / "state")) as state:
        state.apply([committed(put(LAST + 1), 0)])
        state.flush()
        killed = Path(shutil.copytree(compacted, tmp_path / "killed"))
    shutil.rmtree(killed / "wal")
    before = content(killed)
    saved = raftd("recover", killed, "--to", tmp_path / "backup", "--stale")
    assert f"not applied after entry {LAST + 1}" in saved.stdout
    assert keys_in(tmp_path / "backup") == keys_after(LAST + 1)
    assert content(killed) == before


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 60), marks=pytest.mark.long)])
def test_the_backup_is_a_correct_state_whichever_other_files_are_corrupt(
    compacted: Path, tmp_path: Path, seeds: range
) -> None:
    for seed in seeds:
        dice = random.Random(seed)
        copy = Path(shutil.copytree(compacted, tmp_path / str(seed)))
        others = sorted(path for path in content(copy) if path.parent.name != "state")
        broken = dice.sample(others, dice.randint(1, 3))
        for path in broken:
            if dice.random() < 0.3:
                path.unlink()
            else:
                flip(path, dice.randrange(path.stat().st_size))
        before = content(copy)
        file = tmp_path / f"{seed}.db"
        assert raftd("recover", copy, "--to", file, "--stale").exit_code == 0, seed
        last = backup.verify(file).last_included_index
        needs_log = any(path.suffix == ".seg" or path.name == "node-id" for path in broken)
        assert last >= (LAST if needs_log else SAVED), seed
        assert keys_in(file) == keys_after(last), seed
        assert content(copy) == before, seed


def install(disk: Disk, snapshot: SnapshotMetadata) -> None:
    path = disk.snapshot_path()
    path.write_bytes(b"state")
    disk.install_snapshot(path, snapshot)


def replace_the_last_applied_entry(disk: Disk) -> None:
    disk.save(HardState(2), [put(index, term=2) for index in range(LAST, SAVED)])


def end_before_the_state(disk: Disk) -> None:
    disk.save(None, [put(LAST - 1)])


def begin_after_the_state(disk: Disk) -> None:
    install(disk, metadata(LAST + 1, 2))
    disk.save(HardState(2), [put(LAST + 2, term=2)])


def add_a_command_of_the_first_release(disk: Disk, index: int = LAST + 1) -> None:
    old = record.encode(index, 1, EntryType.COMMAND, b"\x93\x00\xa1a\xc4\x00", 0)
    disk.save(None, [record.decode(old), put(index + 1)])


def change_the_cluster(disk: Disk) -> None:
    identity = replace(disk.identity, cluster_id=b"another cluster.")
    disk._directory.store(replace(disk.document, identity=identity))


def corrupt_the_identity(disk: Disk) -> None:
    flip(disk.path / "node-id", 30)


LOG_PROBLEMS = {
    replace_the_last_applied_entry: f"the log lacks the last applied entry, {LAST}",
    end_before_the_state: f"the log lacks the last applied entry, {LAST}",
    begin_after_the_state: f"the log begins at index {LAST + 2}",
    add_a_command_of_the_first_release: "raftd 0.1.0 may have skipped some of its commands",
    change_the_cluster: "this segment belongs to another cluster",
    corrupt_the_identity: "node-id: the file is missing or corrupt",
}


@pytest.mark.parametrize("change", LOG_PROBLEMS)
def test_a_log_that_does_not_continue_the_state_is_not_applied(compacted, tmp_path, change):
    disk = reopen(compacted)
    change(disk)
    disk.close(clean=False)
    saved = raftd("recover", compacted, "--to", tmp_path / "backup", "--stale")
    assert f"not applied after entry {LAST}: " in saved.stdout
    assert LOG_PROBLEMS[change] in saved.stdout
    info = backup.verify(tmp_path / "backup")
    assert (info.last_included_index, info.last_included_term) == (LAST, 1)
    assert keys_in(tmp_path / "backup") == keys_after(LAST)


def test_the_log_is_applied_if_the_state_covers_the_first_releases_commands(directory, tmp_path):
    with closing(reopen(directory)) as disk:
        add_a_command_of_the_first_release(disk, LAST)
    saved = raftd("recover", directory, "--to", tmp_path / "backup", "--stale")
    assert "applied up to its end" in saved.stdout
    assert keys_in(tmp_path / "backup") == keys_after(LAST + 1)


def test_the_members_come_from_the_newest_intact_file(directory, tmp_path):
    def only(name):
        return Configuration((name,), addresses={name: MEMBERS[name]})

    def salvaged(name):
        assert raftd("recover", directory, "--to", tmp_path / name, "--stale").exit_code == 0
        info = backup.verify(tmp_path / name)
        return info.node, list(info.members)

    with closing(reopen(directory)) as disk:
        install(disk, SnapshotMetadata(30, 1, only("n2")))
        disk.save(None, [configuration_entry(LAST + 1, 1, only("n1"))])
        disk.save(None, [configuration_entry(LAST + 2, 1, only("n3"))])
    assert salvaged("from-log") == ("n1", ["n3"])
    shutil.rmtree(directory / "wal")
    assert salvaged("from-snapshot") == ("n1", ["n2"])
    flip(next(directory.glob("snapshots/*.meta")), 30)
    assert salvaged("from-identity") == ("n1", list(MEMBERS))
    flip(directory / "node-id", 30)
    assert salvaged("unknown") == ("an unknown node", [])


def test_a_state_whose_index_disagrees_with_its_table_is_refused(directory, tmp_path):
    """SQLite's quick check does not compare indexes with their tables."""
    state = directory / "state" / "kv.db"
    with closing(sqlite3.connect(state, isolation_level=None)) as connection:
        connection.execute("UPDATE items SET lease = 7 WHERE key = ?", (b"key1",))
        query = "SELECT rootpage FROM sqlite_schema WHERE name = 'leased'"
        (page,) = connection.execute(query).fetchone()
        (page_size,) = connection.execute("PRAGMA page_size").fetchone()
    flip(state, page * page_size - 1)
    result = raftd("recover", directory, "--to", tmp_path / "backup", "--stale")
    assert result.exit_code == 65
    assert "missing from index" in result.stderr


@pytest.mark.parametrize("fault", ["missing", "empty", "truncated", "header", "page"])
def test_a_corrupt_state_is_refused_and_kept(compacted: Path, tmp_path: Path, fault: str) -> None:
    corrupt_snapshot(compacted)
    state = compacted / "state" / "kv.db"
    data = state.read_bytes()
    faulty = {
        "empty": b"",
        "truncated": data[:-100],
        "header": bytes(100) + data[100:],
        "page": data[:-2048] + bytes(2048),
    }
    state.unlink()
    if fault in faulty:
        state.write_bytes(faulty[fault])
    before = content(compacted)
    result = raftd("recover", compacted, "--to", tmp_path / "backup", "--stale")
    assert result.exit_code == 65
    assert f"{state}: cannot save its keys" in result.stderr
    assert content(compacted) == before
    assert not (tmp_path / "backup").exists()


def test_without_a_state_a_repair_advises_a_restore(compacted: Path) -> None:
    corrupt_snapshot(compacted)
    shutil.rmtree(compacted / "state")
    advice = raftd("repair", compacted).stderr
    assert "restore a backup" in advice
    assert "--stale" not in advice


def test_a_repair_that_loses_applied_entries_says_how_to_save_them(damaged: Path) -> None:
    assert f"raftd recover {damaged} --to" in raftd("repair", damaged).stdout


def test_a_stale_backup_needs_a_file(directory: Path) -> None:
    result = raftd("recover", directory, "--stale")
    assert (result.exit_code, "add --to FILE" in result.stderr) == (64, True)


def test_the_replay_limits_the_write_ahead_log_of_the_copy(compacted, tmp_path, monkeypatch):
    """Otherwise a long log could fill the temporary directory."""
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 1)
    monkeypatch.setattr(SqliteState, "checkpoint", checkpoint := Mock())
    raftd("recover", compacted, "--stale", "--to", tmp_path / "saved")
    checkpoint.assert_called_with(alone=True)
