"""`raftctl units remove` changes no record or file that belongs to another party."""

from binascii import a2b_base64

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.cluster.session import Session
from raftd.ha.local.files import Files
from raftd.ha.provision import removing
from raftd.ha.provision.own_files import OwnFiles
from raftd.workloads.keys import MOVES, PREFERENCES, SERVICES, UNITS
from tests.raftd.client.answers import base64
from tests.raftd.ha.unit_graph import APP, IP, graph
from tests.support import canned

STATUS = {"node": "node1", "members": []}


class FakeSession(Session):
    """A cluster with one elected unit. `queue` has the state of each host, starting with the
    holder. No agent reacts to a requested move."""

    def __init__(self, unit, queue, keys):
        super().__init__()
        self.unit = unit
        self.queue = queue
        self.keys = dict(keys)

    def call(self, method, parameters=None, *, changes=False):
        handlers = {"Locks": self._locks, "Range": self._range, "Txn": self._txn}
        return handlers[method.rpartition(".")[2]](parameters)

    def _locks(self, _):
        claims = []
        for node, state in self.queue.items():
            claim = {"lock": base64(UNITS + self.unit), "process": base64(state), "node": node}
            claims.append(claim | {"lease": int(node[-1]), "since_ms": 0})
        return {"claims": claims}

    def _range(self, parameters):
        keys = [key for key in self.keys if key.startswith(decoded(parameters["prefix"]))]
        items = [canned.item(key.encode(), self.keys[key].encode()) for key in keys]
        return {"items": items, "more": False}

    def _txn(self, parameters):
        for operation in parameters["then"]:
            if "put" in operation:
                self.keys[decoded(operation["put"])] = decoded(operation["value"])
            else:
                del self.keys[decoded(operation["delete"])]
        return {"succeeded": True, "revision": 42, "failed": [], "results": []}


def decoded(data):
    return a2b_base64(data).decode()


@pytest.fixture(autouse=True)
def _host_without_systemd(own, monkeypatch):
    own.pending.parent.mkdir(parents=True)
    monkeypatch.setattr(removing, "systemctl", lambda *words: None)
    monkeypatch.setattr(removing, "stop", lambda units: None)
    monkeypatch.setattr(removing, "polls", lambda: range(3))


def remove(session):
    """Remove the session's unit from node1."""
    removing.Removal(session, STATUS, session.unit, graph()).apply()


def test_the_holder_of_an_address_requests_a_move_to_its_standby():
    session = FakeSession(IP, {"node1": "runs", "node2": "waits"}, {})
    with pytest.raises(Failure, match="no standby has taken"):
        remove(session)
    assert session.keys == {MOVES + IP: "node2"}


def test_a_standby_does_not_move_the_address_of_another_holder():
    session = FakeSession(IP, {"node2": "runs", "node3": "waits", "node1": "waits"}, {})
    remove(session)
    assert session.keys == {}


def test_the_holder_does_not_replace_a_move_that_an_administrator_has_requested():
    requested = {MOVES + IP: "node3"}
    queue = {"node1": "runs", "node2": "waits", "node3": "its check fails"}
    session = FakeSession(IP, queue, requested)
    with pytest.raises(Failure, match="no standby has taken"):
        remove(session)
    assert session.keys == requested


def test_only_the_last_host_deletes_the_records_of_a_service():
    records = {SERVICES + APP: "{}", PREFERENCES + APP: "{}"}
    session = FakeSession(APP, {"node2": "runs"}, records)
    remove(session)
    assert session.keys == records
    session.queue = {}
    remove(session)
    assert session.keys == {}


def test_a_removal_keeps_the_files_that_an_administrator_has_edited(own):
    for path in (own.settings, own.drop_in(APP), own.drop_in("part.service")):
        own.write(path, "")
    edited = [own.settings, own.drop_in(APP)]
    for path in edited:
        path.write_text(f"{path.read_text()}# mine\n")
    remove(FakeSession(APP, {}, {}))
    assert all(path.exists() for path in edited)
    assert not own.drop_in("part.service").exists()


def test_a_removal_keeps_the_drop_ins_of_another_set(own):
    other = OwnFiles("other.service")
    other.write(other.drop_in("other.service"), f"[Unit]\nRequires={IP}\n")
    remove(FakeSession(APP, {}, {}))
    assert list(other.found()) == [other.drop_in("other.service")]


def test_the_permit_stays_until_the_guards_of_a_removed_service_are_gone(tmp_path):
    permit = tmp_path / "run/raftd-elect" / APP
    guard = tmp_path / f"run/systemd/generator/{APP}.d/zz-raftd-{APP}.conf"
    guard.parent.mkdir(parents=True)
    guard.touch()
    assert Files(APP).guarded() == {APP}
    remove(FakeSession(APP, {}, {}))
    assert permit.read_text() == "unelected\n"
    guard.unlink()
    remove(FakeSession(APP, {}, {}))
    assert not permit.exists()
