"""`raftd recover` and `raftd repair` continue with what is left on one disk."""

from __future__ import annotations

import re
import shutil
import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftd.http import own_certificate
from raftd.raft.configuration import encode
from raftd.raft.log import EntryType
from raftd.state_machine.kv.commands import LeaseGrant, Put
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import backup, document
from raftd.storage.disk import DirectoryMismatch
from raftd.storage.files import REAL_FILES
from raftd.wire import record
from tests.raftd.offline.node import (
    INITIAL,
    LAST,
    MEMBERS,
    add_lease,
    entry,
    leases,
    plan_hash,
    put,
    raftd,
    reopen,
    value,
)
from tests.raftd.offline.restoring import recover
from tests.support.syncs import Syncs


def test_repair_asks_before_it_removes_entries(damaged: Path) -> None:
    shown = raftd("repair", damaged)
    assert shown.exit_code == 64
    assert "THIS LOSES ENTRIES" in shown.stdout
    assert raftd("repair", damaged, "--yes", "0123456789ab").exit_code == 64
    assert raftd("inspect", damaged).exit_code == 65, "nothing was changed"
    done = raftd("repair", damaged, "--yes", plan_hash(shown.stderr))
    assert done.exit_code == 0
    assert list(damaged.glob("set-aside-*/*.seg*"))
    inspected = raftd("inspect", damaged)
    assert inspected.exit_code == 0
    assert "the node cannot start, because a repair removed log entries" in inspected.stdout
    with pytest.raises(DirectoryMismatch, match="cannot rejoin"):
        reopen(damaged)
    kept = re.search(r"up to (\d+) of term", recover(damaged))
    assert kept is not None
    assert 20 <= int(kept[1]) < LAST
    reopen(damaged).close()


def test_the_node_becomes_the_only_member_of_a_new_cluster(directory: Path) -> None:
    shown = raftd("recover", directory)
    assert shown.exit_code == 64
    assert "up to 60 of term 1, written 2026-" in shown.stdout
    assert re.search(r"Excluded +n2, n3", shown.stdout)
    assert raftd("recover", directory, "--yes", "nonsense").exit_code == 64
    recover(directory)
    assert value(directory, b"key9") == b"59".ljust(60)
    disk = reopen(directory)
    assert disk.identity.cluster_id != bytes(16)
    assert disk.snapshot.configuration.voters == ("n1",)
    assert disk.snapshot.configuration.addresses == {"n1": MEMBERS["n1"]}
    disk.close()
    old = next(directory.glob("before-recover-*"))
    assert raftd("inspect", old).exit_code == 0, "the old data are complete"
    assert not (directory / "recovered").exists()


def test_revisions_do_not_repeat(directory: Path, tmp_path: Path) -> None:
    """Entries after LAST may have been lost, and programs may know their revisions."""
    before = time.time_ns() // 100_000
    assert re.search(r"whose log begins at entry \d{14}\.", recover(directory))
    disk = reopen(directory)
    first_index = disk.last_index + 1
    assert before <= first_index <= time.time_ns() // 100_000
    assert disk.first_index == first_index
    assert disk.snapshot_file is not None
    state = SqliteState(tmp_path / "state")
    state.restore(disk.snapshot_file)
    assert (state.began_at, state.last_applied) == (first_index, first_index - 1)
    state.close()
    disk.close()
    recover(directory)
    assert reopen(directory).first_index == first_index - 1 + 10**9, "the clock has hardly moved"


def test_no_lease_of_the_old_cluster_is_left(directory: Path, tmp_path: Path) -> None:
    """Other entries after LAST may have given the same lock to somebody else."""
    add_lease(directory)
    recover(directory)
    disk = reopen(directory)
    assert disk.snapshot_file is not None
    state = SqliteState(tmp_path / "state")
    state.restore(disk.snapshot_file)
    assert leases(state) == [FOUNDING]
    state.close()
    disk.close()


def test_two_recoveries_in_one_second_keep_both_old_directories(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftd.offline.offline.timestamp", lambda: "20260101T000000Z")
    for count in (1, 2, 3):
        recover(directory)
        olds = list(directory.glob("before-recover-*"))
        assert len(olds) == count
        assert all(raftd("inspect", old).exit_code == 0 for old in olds)


def test_the_list_of_revoked_certificates_stays(directory: Path) -> None:
    members = msgspec.structs.replace(INITIAL, revoked="a list")
    encoded = record.encode(LAST + 1, 1, EntryType.CONFIGURATION, encode(members), 0)
    disk = reopen(directory)
    disk.save(None, [record.decode(encoded)])
    disk.close()
    recover(directory)
    disk = reopen(directory)
    assert disk.snapshot.configuration.revoked == "a list"
    disk.close()


def test_a_hash_confirms_only_the_plan_that_was_shown(directory: Path) -> None:
    old = plan_hash(raftd("recover", directory).stderr)
    disk = reopen(directory)
    disk.save(None, [put(LAST + 1)])
    disk.close()
    assert raftd("recover", directory, "--yes", old).exit_code == 64


@pytest.mark.parametrize("moved", ["peers", "hard-state", "wal", "snapshots"])
def test_an_interrupted_recovery_is_finished(directory: Path, moved: str) -> None:
    """After a crash between two renames, the node refuses to start, and the same command finishes
    the recovery."""
    copy = directory.parent / "copy"
    shutil.copytree(directory, copy)
    recover(copy)
    new = directory / "recovered"
    new.mkdir()
    old = directory / "before-recover-20260101T000000Z"
    old.mkdir()
    (directory / "node-id").rename(old / "node-id")
    for name in ("node-id", "peers", "hard-state", "wal", "snapshots"):
        if name == moved:
            (directory / name).rename(old / name)
        (copy / name).rename((directory if name == moved else new) / name)
    assert "missing" in raftd("inspect", directory).stderr
    done = raftd("recover", directory)
    assert done.exit_code == 0, done.output
    assert value(directory, b"key9") == b"59".ljust(60)
    assert sorted(path.name for path in old.iterdir()) == sorted(
        ["node-id", "peers", "hard-state", "wal", "snapshots", "state"]
    )


def test_an_interrupted_recovery_begins_again_while_the_old_data_are_in_place(
    directory: Path,
) -> None:
    """The node may have been started in between, so what was made then is too old."""
    copy = directory.parent / "copy"
    shutil.copytree(directory, copy)
    recover(copy)
    shutil.copytree(copy, directory / "recovered", ignore=shutil.ignore_patterns("before-*"))
    disk = reopen(directory)
    disk.save(None, [put(LAST + 9 - index) for index in range(8, -1, -1)])
    disk.close()
    recover(directory)
    assert value(directory, b"key9") == b"69".ljust(60)


def test_a_backup_changes_nothing_in_the_directory(directory: Path, tmp_path: Path) -> None:
    done = raftd("recover", directory, "--to", tmp_path / "backup")
    assert done.exit_code == 0
    assert backup.verify(tmp_path / "backup").last_included_index == LAST
    assert not list(directory.rglob("*tmp*"))
    assert raftd("inspect", directory).exit_code == 0


def test_a_backup_does_not_replace_a_file(directory: Path, tmp_path: Path) -> None:
    (tmp_path / "backup").touch()
    result = raftd("recover", directory, "--to", tmp_path / "backup")
    assert result.exit_code == 64
    assert "the file already exists" in result.stderr


def test_a_dash_is_not_taken_as_the_name_of_a_new_file(directory, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command in ("recover", directory, "--to"), ("export", "backup"):
        result = raftd(*command, "-")
        assert (result.exit_code, result.stdout) == (64, "")
        assert "cannot write to standard output" in result.stderr


def test_a_backup_that_fails_leaves_no_file(damaged: Path, tmp_path: Path) -> None:
    assert raftd("recover", damaged, "--to", tmp_path / "backup").exit_code == 65
    assert not (tmp_path / "backup").exists()


def test_a_backup_is_durable_when_the_command_exits(directory, tmp_path, monkeypatch):
    (tmp_path / "backups").mkdir()
    syncs = Syncs(monkeypatch, tmp_path / "backups")
    assert raftd("recover", directory, "--to", tmp_path / "backups" / "backup").exit_code == 0
    assert syncs.unsynced() == set()


def test_a_directory_with_an_empty_log_cannot_be_recovered(tmp_path):
    reopen(tmp_path / "n1").close()
    refused = raftd("recover", tmp_path / "n1")
    assert (refused.exit_code, "nothing to recover" in refused.stderr) == (65, True)


def test_a_recovery_starts_from_the_snapshot_if_the_log_was_compacted(directory):
    disk = reopen(directory)
    disk.compact(20)
    assert disk.first_index > 1
    disk.close()
    shutil.rmtree(directory / "state")
    recover(directory)
    assert value(directory, b"key9") == b"59".ljust(60)


def test_the_ca_of_the_etcd_port_stays(directory):
    authority = own_certificate._Authority(7, "certificate", "key")
    file = directory / own_certificate.FILE
    document.write(REAL_FILES, file, file.name, authority)
    recover(directory)
    assert document.read(REAL_FILES, file, file.name, dict)["key"] == "key"


def test_the_dropped_keys_are_counted_and_the_first_twenty_are_listed(directory):
    keys = [b"lock%02d" % number for number in range(22)] + [b"raftd/a", b"raftd/b"]
    lease = LAST + 1
    commands = [LeaseGrant(15_000), *(Put(key, b"", lease) for key in keys)]
    with closing(reopen(directory)) as disk:
        disk.save(None, [entry(index, command) for index, command in enumerate(commands, lease)])
    printed = recover(directory)
    assert "Dropping 22 keys of locks" in printed
    assert "  lock19\n  and 2 more\nDropping 2 keys under raftd/" in printed
    assert "Keeping" not in printed
