"""`raftd restore` with a snapshot of etcd, and `raftd export`. tests/system/clients uses a real
etcd."""

import json
import sqlite3
from contextlib import closing

import pytest

from raftd.offline.etcd.importing import MAX_VALUE_BYTES
from raftd.offline.etcd.snapshot import Snapshot
from raftd.state_machine.kv.leases import FOUNDING
from tests.raftd.offline.etcd_files import deletion, put, sealed, store
from tests.raftd.offline.node import MEMBERS, cluster_id, configuration, raftd
from tests.raftd.offline.restoring import next_command, save

CHANGES = [
    put(2, b"a", value=b"old"),
    put(3, b"raftd/gone"),
    put(4, b"a", value=b"new", create_revision=2, version=2),
    put(4, b"leader", 1, lease=7),
    put(5, b"orphan", lease=8),
    deletion(6, b"raftd/gone"),
]
WHOLE = sealed(store(CHANGES, [(7, 30), (9, 2)]))
KEYS = (
    "SELECT items.key, value, items.created, id >> 16, items.version, events.lease"
    " FROM events LEFT JOIN items ON event = id ORDER BY 1"
)


def restore(tmp_path, data, *options, name="n1"):
    (tmp_path / "etcd.db").write_bytes(data)
    return raftd(
        "restore", tmp_path / "etcd.db", "--config", configuration(tmp_path, name), *options
    )


def rows(tmp_path, query, name="n1"):
    file = max((tmp_path / "new" / name / "snapshots").iterdir(), key=lambda x: x.stat().st_size)
    with closing(sqlite3.connect(file)) as state:
        return state.execute(query).fetchall()


def test_keys_keep_their_revisions_and_leases(tmp_path):
    done = restore(tmp_path, WHOLE, "--keep-leases")
    assert "Restored 3 keys and 2 leases from etcd revision 6" in done.stdout
    assert rows(tmp_path, KEYS) == [
        (b"a", b"new", 2, 4, 2, 0),
        (b"leader", b"", 4, 4, 1, 7),
        (b"orphan", b"", 5, 5, 1, 0),
    ]
    assert rows(tmp_path, "SELECT id, ttl_ms, keys FROM leases") == [(7, 30_000, 1), (9, 7000, 0)]
    assert rows(tmp_path, "SELECT revision + 1 FROM trimmed") == [(int(next_command(done)[-1]),)]


def test_leases_end_unless_they_are_kept(tmp_path):
    assert "Skipped 2 leases with 1 key." in restore(tmp_path, WHOLE).stdout
    assert [row[0] for row in rows(tmp_path, KEYS)] == [b"a", b"orphan"]
    assert rows(tmp_path, "SELECT id FROM leases") == [(FOUNDING,)]


def test_hosts_make_one_cluster_only_if_they_agree_about_leases(tmp_path):
    options = next_command(restore(tmp_path, WHOLE, "--keep-leases"))[2:]
    restore(tmp_path, WHOLE, *options, name="n2")
    options.remove("--keep-leases")
    restore(tmp_path, WHOLE, *options, name="n3")
    first, second, third = (cluster_id(tmp_path / "new" / name) for name in MEMBERS)
    assert first == second != third
    for query in ("SELECT * FROM events", "SELECT * FROM leases"):
        assert rows(tmp_path, query) == rows(tmp_path, query, "n2")


def test_the_log_begins_after_a_compaction_that_left_no_change(tmp_path):
    data = store(CHANGES, meta=[(b"scheduledCompactRev", put(2**45, b"")[0])])
    assert int(next_command(restore(tmp_path, sealed(data)))[-1]) > 2**45


MISFITS = {
    "raftd/3, raftd/4 and 2 more": lambda: store(put(2, b"raftd/%d" % n, n) for n in range(7)),
    "longer than 4096 bytes (kkk": lambda: store([put(2, b"k" * 4097)]),
    "MiB (big)": lambda: store([put(2, b"big", value=bytes(MAX_VALUE_BYTES + 1))]),
    "negative ID (-1f)": lambda: store([], [(-31, 10)]),
    "10000 keys (a)": lambda: store(
        (put(2, b"%d" % n, n, lease=10) for n in range(10_001)), [(10, 10)]
    ),
    "keys written in revision 2": lambda: store(put(2, b"k", n) for n in range(2**16)),
    "too high": lambda: store([put(2**46, b"k")]),
}


@pytest.mark.parametrize(
    "words",
    [
        pytest.param(words, marks=pytest.mark.long) if "revision 2" in words else words
        for words in MISFITS
    ],
)
def test_what_does_not_fit_is_named_and_leaves_no_node(tmp_path, words):
    done = restore(tmp_path, sealed(MISFITS[words]()), "--keep-leases")
    assert (done.exit_code, words in done.stderr) == (65, True), done.output
    assert restore(tmp_path, WHOLE).exit_code == 0


@pytest.mark.parametrize(
    "data",
    [WHOLE[:-32], WHOLE[:20], WHOLE[:32], WHOLE.replace(b"new", b"now")],
    ids=["no checksum", "only magic", "only checksum", "changed"],
)
def test_an_incomplete_or_changed_file_is_refused(tmp_path, data):
    done = restore(tmp_path, data)
    assert (done.exit_code, "etcdctl snapshot save" in done.stderr) == (65, True), done.output


def test_a_backup_of_raftd_keeps_no_leases(tmp_path):
    done = restore(tmp_path, save(tmp_path, MEMBERS).read_bytes(), "--keep-leases")
    assert (done.exit_code, "only to etcd snapshots" in done.stderr) == (64, True)


def test_export_makes_a_private_file_and_replaces_none(tmp_path):
    backup, file = save(tmp_path, MEMBERS), tmp_path / "etcd.db"
    printed = json.loads(raftd("export", backup, file, "-o", "json").stdout)
    assert printed == {"file": str(file), "revision": 1, "keys": 0, "leases": 0}
    assert file.stat().st_mode & 0o777 == 0o600
    with file.open("rb") as opened:
        assert Snapshot(opened).revision == 1
    before = {*tmp_path.iterdir()}
    assert raftd("export", backup, file).exit_code == 64
    assert raftd("export", backup, tmp_path / "missing" / "file").exit_code == 64
    assert raftd("export", file, tmp_path / "other").exit_code == 65
    assert {*tmp_path.iterdir()} == before
