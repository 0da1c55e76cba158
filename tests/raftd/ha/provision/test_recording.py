"""`raftctl units add` and `set` read and change the set's record in the store."""

import json
from types import SimpleNamespace

import pytest

from raftctl.commands.ha import units_change
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import records
from raftd.ha.provision import adding, conflicts, plan, safety
from raftd.ha.provision.recording import Recording
from raftd.workloads import keys
from raftd.workloads.services import Candidate
from raftd.workloads.set_records import DataClaim, Needs
from raftd.workloads.status import QueueStatus
from raftd.workloads.vetoes import lacking_addresses
from tests.raftd.ha.provision.setups import apply, ask
from tests.raftd.ha.unit_graph import APP, graph
from tests.support import canned
from tests.support.key_store import KeyStore

MOUNT = "srv.mount"
DATA = ("/var/lib/app",)


@pytest.fixture
def store(own, monkeypatch):
    """Return the store of a node that lags behind all changes, in place of the connection."""
    monkeypatch.setattr(safety, "_uuid", lambda _: "1234")
    monkeypatch.setattr(safety, "_command_texts", lambda _: [])
    store = KeyStore()
    store.answers["GetVersion"] = lambda _: canned.version(cluster_id="cluster")
    store.fall_behind()
    return store


def record(store, needs, unit=APP, claim=None):
    store.set(keys.needs_of(unit), json.dumps(needs._asdict()))
    if claim is not None:
        store.set(keys.claim_of(unit), json.dumps(claim._asdict()))


def recording(store, *accepted, has_disk=False, is_running=False, **options):
    units = graph(*[f"{APP} pulls {MOUNT}"] * has_disk, *[f"{APP} is active"] * is_running)
    units.units[MOUNT] = units[MOUNT]._replace(what="/dev/sdb")
    return Recording(store, plan.make(ask("app", **options), units), units, accepted)


def test_a_setup_that_the_record_refuses_changes_neither_the_host_nor_the_record(
    store, monkeypatch
):
    monkeypatch.setattr(adding, "current_graph", lambda *_, **__: graph())
    monkeypatch.setattr(adding, "apply", lambda *_, **__: pytest.fail("the plan was applied"))
    monkeypatch.setattr(conflicts, "check", lambda *_, **__: None)
    monkeypatch.setattr(safety.Safety, "inspect", lambda _: [])
    record(store, Needs({MOUNT: "1234"}))
    revision = store.revision
    given = {"dry_run": False, "force": True, "disk": (), "accept": ("no-failover",)}
    with pytest.raises(Failure, match=MOUNT):
        units_change.change(store, SimpleNamespace(node="node1"), ask("app"), given)
    assert store.revision == revision


def test_a_disk_that_another_set_has_recorded_needs_both_risks_accepted(store):
    def check(*accepted):
        checker = recording(store, *accepted, has_disk=True, fence=True)
        checker.check((), "node1", is_add=True, is_standby=False)

    record(store, Needs({MOUNT: "1234"}))
    record(store, Needs({"other.mount": "5678"}), "web.service")
    check()
    record(store, Needs({"db.mount": "1234"}), "db.service")
    with pytest.raises(Failure, match=r"db\.service both need"):
        check("local-data")
    check("local-data", "unfenced-disk")


def test_a_running_service_is_accepted_if_it_takes_no_claim_from_another_host(store):
    def check(*accepted, is_standby=False):
        checker = recording(store, "no-failover", *accepted, is_running=True)
        checker.check((), "node1", is_add=True, is_standby=is_standby)

    record(store, Needs(local_data=DATA))
    check()
    record(store, Needs(local_data=DATA), claim=DataClaim("node2", "", "cluster"))
    check(is_standby=True)
    check("local-data")
    with pytest.raises(Failure, match="must be stopped first"):
        check()


def test_accepted_risks_and_dropped_safeguards_are_saved(store, own):
    own.pending.parent.mkdir(parents=True)
    apply(own, ask("app", fence=True, command="true", exclusive=True))
    record(store, Needs(safeguards=("exclusive", "fence")))

    def saved(*accepted, **options):
        checker = recording(store, *accepted, **options)
        checker.save_accepted()
        checker.remove_dropped()
        needs = records.read(store, APP).needs
        return needs.safeguards, needs.accepted

    both = {"fence": True, "command": "true", "exclusive": True}
    assert saved("local-data", **both) == (("exclusive", "fence"), ("local-data",))
    assert saved(fence=True, command="true") == (("fence",), ("local-data",))
    assert saved() == ((), ("local-data",))


def test_a_set_without_automatic_failover_gets_a_warning(store):
    assert recording(store).warnings((), "node1") == []
    assert "local disk of node1" in recording(store).warnings(DATA, "node1")[0]
    assert "not fail over automatically" in recording(store, has_disk=True).warnings((), "")[0]
    record(store, Needs(local_data=DATA), claim=DataClaim("node2", "", "cluster"))
    assert "local disk of node2" in recording(store).warnings((), "node1")[0]


def test_a_lacking_address_explains_why_a_host_is_not_eligible_but_a_failure_does_not(store):
    checker = recording(store)
    record(store, Needs(addresses=("192.0.2.10", "192.0.2.11"), local_data=DATA))
    lacking = lacking_addresses(records.read(store, APP), checker.safety.setup)
    assert checker.explains(Candidate("node1", 1, QueueStatus.CANNOT_START + lacking[0], 0))
    assert not checker.explains(Candidate("node1", 1, "has failed", 0))


@pytest.mark.parametrize(
    ("searches", "confirmed"),
    [
        ([(0, "/a\n/b"), (0, "/b\n/a"), (0, "/b\n/c")], ["/b"]),
        ([(0, "/a"), (1, "/a")], []),
        ([(0, "")], []),
    ],
)
def test_local_data_counts_only_if_each_search_shows_it(store, monkeypatch, searches, confirmed):
    results = list(searches)
    pauses = []
    monkeypatch.setattr(safety, "in_child", lambda *_: results.pop(0))
    monkeypatch.setattr(safety.time, "sleep", pauses.append)
    assert (recording(store).safety.inspect(), len(pauses)) == (confirmed, len(searches) - 1)


def test_the_scripts_of_a_service_are_examined_and_a_failed_blkid_gives_no_uuid(monkeypatch):
    shown = "ExecStart={ path=/opt/start ; argv[]=start now ; ignore_errors=no ; }"
    monkeypatch.setattr(safety, "run", lambda *_: shown)
    monkeypatch.setattr(safety.service_commands, "local_programs", lambda _: ["start"])
    monkeypatch.setattr(safety.service_commands, "script", lambda _: "docker run app")
    assert safety._command_texts(APP)[1:] == ["docker run app"]
    results = [(0, "1234\n"), (2, "an error")]
    monkeypatch.setattr(safety, "in_child", lambda *_: results.pop(0))
    assert (safety._uuid("/dev/sdb"), safety._uuid("/dev/sdb")) == ("1234", "")
