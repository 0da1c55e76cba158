"""A node without a finding about its data files can open them again, with all of its data."""

import os
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest

from raftd.config.etcd import Etcd
from raftd.daemon import data_files
from raftd.node.keys.keyring import KeyStore
from raftd.raft.persistent import HardState
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from raftd.storage.disk import DiskFull
from raftd.storage.files import RealFiles
from tests.raftd.storage.node import entries, metadata, open_disk


class Unsynced(RealFiles):
    def fsync(self, handle):
        pass

    fdatasync = fsync_dir = fsync


class Running:
    def __init__(self, path):
        self.path, self.disk = path, open_disk(Unsynced(), path)
        self.state = SqliteState(path / "state")
        self.term = 1

    def codes(self):
        config = SimpleNamespace(name="a", etcd=Etcd())
        found = data_files.facts(config, self.disk, self.state, KeyStore(self.path))
        return [each.code for each in found]

    def append(self, count):
        self.term, last = self.term + 1, self.disk.last_index
        self.disk.save(HardState(self.term), entries(last + 1, last + count))

    def work(self, rng):
        disk, step = self.disk, rng.choice(["append", "spare", "peer", "compact", "receive"])
        self.append(rng.randint(1, 20))
        if step == "spare":
            disk.prepare_spare()
        elif step == "peer":
            disk.remember_peer("b", bytes(16), self.term)
        elif step != "append":
            self.state.snapshot(file := disk.snapshot_path())
            if step == "compact":
                disk.adopt_snapshot(file, metadata(disk.last_index))
                disk.compact(disk.last_index)
            else:
                disk.install_snapshot(file, metadata(disk.last_index + 5))
                self.state.restore(disk.snapshot_file)

    def close(self):
        self.state.close()
        self.disk.close(clean=False)


def delete(path):
    shutil.rmtree(path) if path.is_dir() else path.unlink()


def replace(path):
    aside = path.rename(path.with_name("aside"))
    (shutil.copytree if aside.is_dir() else shutil.copy)(aside, path)


def truncate(path):
    if path.is_file() and path.parent.name != "state":  # SQLite would get SIGBUS
        os.truncate(path, path.stat().st_size // 20)


def test_data_without_a_finding_survives_a_restart(tmp_path):
    outcomes = set()
    for seed in range(60):
        rng = random.Random(seed)
        with closing(node := Running(tmp_path / str(seed) / "data")):
            for _ in range(4):
                node.work(rng)
                assert node.codes() == [], seed
            target = rng.choice([node.path, *sorted(node.path.rglob("*"))])
            rng.choice([delete, replace, truncate])(target)
            with suppress(DiskFull):  # any other error would terminate the node
                node.append(rng.choice([1, 25]))
                node.disk.remember_peer("c", bytes(16), 1)
                node.disk.compact(node.disk.last_index)
            codes = node.codes()
        outcomes.add(tuple(codes))
        if not codes:
            with closing(open_disk(Unsynced(), node.path)) as again:
                found = again.last_index, again.recovered.hard_state.current_term
                assert found == (node.disk.last_index, node.term), (seed, target)
    assert outcomes == {(), ("data-deleted",)}


@pytest.mark.system
def test_the_nodes_own_changes_are_never_a_loss(tmp_path):
    done, rng = threading.Event(), random.Random(1)

    def examine():
        results = []
        while not done.wait(0.0005):
            results.append(node.codes())
        return results

    with closing(node := Running(tmp_path)), ThreadPoolExecutor() as pool:
        examined = pool.submit(examine)
        try:
            for _ in range(500):
                node.work(rng)
        finally:
            done.set()
        assert {tuple(each) for each in examined.result()} == {()}


@pytest.mark.parametrize("damage", [delete, replace])
@pytest.mark.parametrize("name", ["state", "state/kv.db", "state/kv.db-wal"])
def test_a_lost_state_can_still_be_copied(tmp_path, damage, name):
    with closing(node := Running(tmp_path / "data")):
        node.state.snapshot(tmp_path / "first")
        node.state.restore(tmp_path / "first")
        damage(node.path / name)
        node.state.apply([Committed(1, 1, 0, None)])
        assert node.codes() == ["data-deleted"]
        assert node.state.snapshot(tmp_path / "copy") == node.state.verify(tmp_path / "copy") == 1
