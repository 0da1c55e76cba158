"""`raftctl units remove` changes no record or file that belongs to another party."""

import pytest

from raftd.client.blocking import BlockingNetwork
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local.files import Files
from raftd.ha.provision import removing
from raftd.ha.provision.own_files import OwnFiles
from raftd.workloads.keys import MOVES, PREFERENCES, SERVICES, place_of
from tests.raftd.ha.unit_graph import APP, IP, graph
from tests.support import canned
from tests.support.fake_daemon import InProcessDaemon
from tests.support.key_store import KeyStore


@pytest.fixture(autouse=True)
def store(own, tmp_path, monkeypatch):
    """Return the store of a host without systemd. No agent reacts to a requested move."""
    own.pending.parent.mkdir(parents=True)
    monkeypatch.setattr(removing, "systemctl", lambda *words: None)
    monkeypatch.setattr(removing, "stop", lambda units: None)
    monkeypatch.setattr(removing, "polls", lambda: range(3))
    node = InProcessDaemon(tmp_path / "raftd.sock", canned.answers())
    monkeypatch.setenv("RAFTD_SOCKET", str(node.path))
    monkeypatch.setattr(BlockingNetwork, "connect", node.connect)
    return KeyStore(node)


def enqueue(store, unit, states):
    """Add an agent with this state for each node number, starting with the holder."""
    for number, state in states.items():
        store.set(place_of(unit, number), state)


def remove(unit):
    """Remove the unit from node1."""
    removing.Removal(NodeConnection(), canned.decoded(canned.healthy()), unit, graph()).apply()


def test_the_holder_of_an_address_requests_a_move_to_its_standby(store):
    enqueue(store, IP, {1: "runs", 2: "waits"})
    with pytest.raises(Failure, match="no standby has taken"):
        remove(IP)
    assert store.values(MOVES) == {MOVES + IP: "node2"}


def test_a_standby_does_not_move_the_address_of_another_holder(store):
    enqueue(store, IP, {2: "runs", 3: "waits", 1: "waits"})
    before = store.values()
    remove(IP)
    assert store.values() == before


def test_the_holder_does_not_replace_a_move_that_an_administrator_has_requested(store):
    enqueue(store, IP, {1: "runs", 2: "waits", 3: "its check fails"})
    store.set(MOVES + IP, "node3")
    store.before_transaction(lambda: pytest.fail("the holder has requested another move"))
    with pytest.raises(Failure, match="no standby has taken"):
        remove(IP)
    assert store.values(MOVES) == {MOVES + IP: "node3"}


def test_only_the_last_host_deletes_the_records_of_a_service(store):
    enqueue(store, APP, {2: "runs"})
    store.set(SERVICES + APP, "{}")
    store.set(PREFERENCES + APP, "{}")
    before = store.values()
    deletions = []
    store.before_transaction(lambda: deletions.append("attempted"))
    remove(APP)
    assert deletions == []
    assert store.values() == before
    store.revoke(2)
    remove(APP)
    assert store.values() == {}


def test_a_removal_keeps_the_files_that_an_administrator_has_edited(own):
    for path in (own.settings, own.drop_in(APP), own.drop_in("part.service")):
        own.write(path, "")
    edited = [own.settings, own.drop_in(APP)]
    for path in edited:
        path.write_text(f"{path.read_text()}# mine\n")
    remove(APP)
    assert all(path.exists() for path in edited)
    assert not own.drop_in("part.service").exists()


def test_a_removal_keeps_the_drop_ins_of_another_set(own):
    other = OwnFiles("other.service")
    other.write(other.drop_in("other.service"), f"[Unit]\nRequires={IP}\n")
    remove(APP)
    assert list(other.found()) == [other.drop_in("other.service")]


def test_the_permit_stays_until_the_guards_of_a_removed_service_are_gone(tmp_path):
    permit = tmp_path / "run/raftd-elect" / APP
    guard = tmp_path / f"run/systemd/generator/{APP}.d/zz-raftd-{APP}.conf"
    guard.parent.mkdir(parents=True)
    guard.touch()
    assert Files(APP).guarded() == {APP}
    remove(APP)
    assert permit.read_text() == "unelected\n"
    guard.unlink()
    remove(APP)
    assert not permit.exists()
