"""Restores on one day put the indexes ahead of the clock, but not the dates."""

import sqlite3
import time
from contextlib import closing

import pytest

from raftd.config.config import load
from raftd.node.peers.old_voters import OldVoters
from raftd.offline.founding import MIN_GAP, first_index, new_cluster_id
from raftd.state_machine.kv.commands import LeaseEnd
from raftd.state_machine.kv.leases import FOUNDING
from raftd.storage import cluster_id
from raftd.storage.backup import Backup
from tests.raftd.offline import node
from tests.raftd.offline.node import configuration, raftd
from tests.raftd.offline.restoring import next_command, recover, restore

NOW_MS, HOUR_MS = 1_797_500_000_000, 3_600_000


@pytest.fixture
def set_hour(monkeypatch):
    return lambda hour: monkeypatch.setattr(time, "time_ns", lambda: at(hour) * 1_000_000)


def at(hour):
    return NOW_MS + hour * HOUR_MS


def add_lease(directory):
    """End the wait after a restore, and add a leased key."""
    with closing(node.reopen(directory)) as disk:
        end = LeaseEnd(1, ((FOUNDING, disk.last_index),))
        disk.save(None, [node.entry(disk.last_index + 1, end)])
    node.add_lease(directory)


def beginning(directory):
    """Return the first index, and the date at which the last leased key was deleted."""
    (snapshot,) = (directory / "snapshots").glob("*.snap")
    with closing(sqlite3.connect(f"file:{snapshot}?immutable=1", uri=True)) as state:
        query = "SELECT began_at, max(time_ms) FROM position, events WHERE value IS NULL"
        return state.execute(query).fetchone()


def test_each_recovery_has_its_own_date(directory, set_hour):
    before = 0
    for hour in range(3):
        set_hour(hour)
        add_lease(directory)
        recover(directory)
        index, date_ms = beginning(directory)
        assert index >= before + MIN_GAP
        assert date_ms == at(hour)
        before = index


def test_all_hosts_use_the_date_of_the_first_hosts_restore(directory, tmp_path, set_hour):
    set_hour(0)
    recover(directory)
    add_lease(directory)
    set_hour(1)
    assert raftd("recover", directory, "--to", tmp_path / "backup").exit_code == 0
    members = ",".join(f"{name}={url}" for name, url in node.MEMBERS.items())
    indexes = {at(0) * 10 + MIN_GAP}
    for hour in (2, 4, 29, 100):
        (top := tmp_path / str(hour)).mkdir()
        set_hour(hour)
        options = ("--config", configuration(top, "n1"), "--members", members)
        command = next_command(restore(tmp_path / "backup", *options))
        set_hour(hour + 1)
        assert raftd(*command, "--config", configuration(top, "n2")).exit_code == 0
        ((index, date_ms),) = {beginning(top / "new" / name) for name in ("n1", "n2")}
        assert date_ms == at(hour)
        assert index > max(indexes), "no revision of an earlier restore is reused"
        indexes.add(index)


def test_the_previous_release_gets_another_id_because_it_records_no_old_voters(tmp_path):
    info = Backup("", NOW_MS * 10, 1, node.MEMBERS, "n1", "", NOW_MS)
    index = first_index(info.last_included_index, at(32) * 1_000_000, info.time_ms)
    members = [f"{name}={url}" for name, url in node.MEMBERS.items()]
    previous = cluster_id.restored(("", info.sha256, *members), index)
    config = load(configuration(tmp_path, "n1"))
    assert (
        new_cluster_id(config, info, OldVoters(node.MEMBERS), index, has_lasting_leases=False)
        != previous
    )
    assert new_cluster_id(config, info, OldVoters({}), index, has_lasting_leases=False) == previous
    assert new_cluster_id(config, info, OldVoters({}), index, has_lasting_leases=True) != previous


def test_earlier_releases_get_another_id_because_they_store_another_date(tmp_path):
    info = Backup("", NOW_MS * 10, 1, node.MEMBERS, "n1", "", NOW_MS)
    index = first_index(info.last_included_index, at(1) * 1_000_000, info.time_ms)
    members = [f"{name}={url}" for name, url in node.MEMBERS.items()]
    earlier = cluster_id.restored(("", info.sha256, *members), index)
    config = load(configuration(tmp_path, "n1"))
    assert new_cluster_id(config, info, OldVoters({}), index, has_lasting_leases=False) != earlier
