"""`raftctl units record` ends each state of a set's record, but contradicts no evidence."""

import json

import pytest

from raftctl.commands.ha import units_record
from raftd.workloads import agents, keys, services
from raftd.workloads.set_records import DataClaim, Needs
from raftd.workloads.status import VETOED, QueueStatus
from tests.raftctl.clock import Clock
from tests.raftctl.cluster import change_reports
from tests.support import canned
from tests.support.key_store import KeyStore

UNIT = "app.service"
MOUNT = "srv-data.mount"
NEEDS = Needs({MOUNT: "1234"}, ("fence",), ("192.0.2.10",), ("/var/lib/app",))
CLAIM = DataClaim("node3", "machine3", "cluster", lease=3, in_use=(MOUNT,))
WAITING = f"{QueueStatus.CANNOT_START}{VETOED}node3 may still use {MOUNT}"


class Cluster(KeyStore):
    """node3 has the claim and does not respond. node2 has the lock, and waits."""

    def __init__(self, node):
        super().__init__(node)
        self.status = canned.one_down()
        node.answers["GetStatus"] = lambda _: {"status": self.status}
        node.answers["GetVersion"] = canned.version(cluster_id="cluster")
        self.set(keys.SERVICES + UNIT, services.encode(services.Move("node3")))
        self.set(keys.needs_of(UNIT), json.dumps(NEEDS._asdict()))
        self.set_claim(CLAIM)
        self.enqueue(2, WAITING)

    def set_claim(self, claim):
        self.set(keys.claim_of(UNIT), json.dumps(claim._asdict()))

    def enqueue(self, number, state):
        self.set(keys.place_of(UNIT, number), state)
        report = agents.Report(agents.WAITING, machine=f"machine{number}")
        self.set(keys.report_of(UNIT, number), agents.encode(report))


@pytest.fixture(autouse=True)
def cluster(fake_node, monkeypatch):
    monkeypatch.setattr(units_record, "time", Clock())
    return Cluster(fake_node)


@pytest.fixture
def record(raftctl):
    def run(*options):
        result = raftctl("units", "record", "app", "-o", "json", *options)
        assert result.code == 0, result.err
        return json.loads(result.text)

    return run


@pytest.fixture
def refusal(raftctl, cluster):
    """Return the exit status and the message of a command that must change nothing."""

    def run(*options):
        revision = cluster.revision
        result = raftctl("units", "record", "app", *options)
        assert cluster.revision == revision
        return result.code, result.err

    return run


def test_the_record_is_shown_without_a_write(raftctl, cluster):
    revision = cluster.revision
    assert raftctl("units", "record", "app").text.splitlines() == [
        "Unit       app.service",
        "Needs      srv-data.mount (UUID 1234)",
        "Needs      fence",
        "Needs      192.0.2.10",
        "Local data /var/lib/app",
        "Claim      node3, which has not released srv-data.mount",
    ]
    assert cluster.revision == revision


@pytest.mark.parametrize(
    ("item", "field"),
    [
        (MOUNT, "mounts"),
        ("fence", "safeguards"),
        ("192.0.2.10", "addresses"),
        ("/var/lib/app", "local_data"),
    ],
)
def test_remove_deletes_only_the_named_item(record, item, field):
    before = record()
    assert record("--remove", item) == before | {field: [], "changed": True}


def test_a_risk_can_be_accepted_repeatedly_and_withdrawn(record):
    assert record("--accept", "local-data")["changed"]
    repeated = record("--accept", "local-data")
    assert (repeated["accepted"], repeated["changed"]) == (["local-data"], False)
    assert record("--remove", "local-data")["accepted"] == []


def test_unknown_names_are_errors_that_list_the_alternatives(raftctl, refusal):
    code, message = refusal("--accept", "local-data", "--remove", "srv.mount")
    assert (code, f"it has {MOUNT}, fence" in message) == (5, True)
    assert refusal("--data-on", "node9")[0] == 5
    assert refusal("--confirm-off", "node9")[0] == 5
    assert refusal("--accept", "everything")[0] == 2
    assert raftctl("units", "record", "ap", "--accept", "local-data").code == 5


def test_confirm_off_releases_the_disk_but_keeps_the_location_of_the_data(record):
    claim = record("--confirm-off", "node3")["claim"]
    assert (claim["node"], claim["in_use"]) == ("node3", [])


def test_confirm_off_is_refused_for_another_host(refusal):
    code, message = refusal("--confirm-off", "node2")
    assert (code, "node3, not node2, may still use" in message) == (6, True)


def test_confirm_off_is_refused_while_the_hosts_agent_responds(refusal, record, cluster):
    cluster.status = canned.healthy()
    cluster.enqueue(3, QueueStatus.WAITS)
    code, message = refusal("--confirm-off", "node3")
    assert (code, "node3 is not off" in message) == (6, True)
    cluster.set_claim(CLAIM._replace(machine="the replaced machine"))
    assert record("--confirm-off", "node3")["claim"]["in_use"] == []


def test_confirm_off_accepts_a_host_that_has_returned_and_released_its_disk(record, cluster):
    cluster.status = canned.healthy()
    cluster.enqueue(3, QueueStatus.WAITS)
    cluster.set_claim(CLAIM._replace(in_use=()))
    assert not record("--confirm-off", "node3")["changed"]
    assert not record("--confirm-off", "node2")["changed"]
    assert record("--confirm-off", "node3", "--data-on", "node2")["claim"]["node"] == "node2"


def test_confirm_off_accepts_a_silent_host_that_is_still_in_the_queue(record, cluster):
    cluster.enqueue(3, QueueStatus.WAITS)
    assert record("--confirm-off", "node3")["claim"]["in_use"] == []


def test_confirm_off_keeps_a_claim_that_is_made_meanwhile(raftctl, record, cluster):
    cluster.before_transaction(lambda: cluster.set_claim(CLAIM._replace(node="node2", lease=2)))
    assert raftctl("units", "record", "app", "--confirm-off", "node3").code == 6
    assert record()["claim"]["in_use"] == [MOUNT]


def test_data_on_needs_the_confirmation_that_the_old_host_is_off(refusal, record):
    code, message = refusal("--data-on", "node2")
    assert (code, "add --confirm-off node3" in message) == (6, True)
    claim = record("--data-on", "node2", "--confirm-off", "node3")["claim"]
    assert claim == {"node": "node2", "machine_id": "machine2", "known": True, "in_use": []}


@pytest.mark.parametrize("state", [QueueStatus.RUNS, QueueStatus.HELD_STOPPED])
def test_data_on_is_refused_while_another_host_runs_the_set(refusal, cluster, state):
    cluster.set_claim(CLAIM._replace(in_use=()))
    cluster.enqueue(2, state)
    code, message = refusal("--data-on", "node1")
    assert (code, "is active on node2" in message) == (6, True)


def test_a_lagging_node_hides_neither_a_new_claim_nor_a_running_set(refusal, cluster):
    cluster.set_claim(CLAIM._replace(in_use=()))
    cluster.fall_behind()
    cluster.enqueue(2, QueueStatus.RUNS)
    assert "is active on node2" in refusal("--data-on", "node1")[1]
    cluster.set_claim(CLAIM._replace(node="node2"))
    assert "node2, not node3, may still use" in refusal("--confirm-off", "node3")[1]


def test_data_on_changes_nothing_for_the_claims_own_machine_but_replaces_an_earlier_one(
    record, cluster
):
    assert not record("--data-on", "node3")["changed"]
    cluster.enqueue(2, QueueStatus.RUNS)
    cluster.set_claim(DataClaim("node2", "machine2", "cluster", 2, (MOUNT,)))
    assert not record("--data-on", "node2")["changed"]
    cluster.set_claim(DataClaim("node2", "the replaced machine", "cluster"))
    assert record("--data-on", "node2")["claim"]["machine_id"] == "machine2"


def test_data_on_also_covers_a_reinstalled_host_that_has_no_agent_yet(record, cluster):
    cluster.set_claim(CLAIM._replace(in_use=()))
    assert record("--data-on", "node3")["claim"]["machine_id"] is None
    assert not record("--data-on", "node3")["changed"]


def test_the_command_waits_for_vetoed_agents_only_after_a_change(record, cluster):
    clock = units_record.time
    began_ms = clock.ms
    record()
    assert clock.ms == began_ms
    record("--confirm-off", "node3")
    assert clock.ms > began_ms + 2000
    began_ms = clock.ms
    cluster.before_transaction(lambda: cluster.enqueue(2, QueueStatus.WAITS))
    record("--accept", "local-data")
    assert clock.ms == began_ms


def test_a_record_that_keeps_changing_is_an_error(raftctl, cluster):
    for number in range(1, 6):
        cluster.before_transaction(lambda: cluster.set_claim(CLAIM), number)
    result = raftctl("units", "record", "app", "--accept", "local-data")
    assert "keeps changing" in result.err


def test_data_on_is_refused_while_the_claims_host_is_starting_the_set(refusal, cluster):
    cluster.enqueue(2, QueueStatus.WAITS)
    cluster.set_claim(DataClaim("node2", "machine2", "cluster", lease=2))
    code, message = refusal("--data-on", "node1")
    assert (code, "is active on node2" in message) == (6, True)


@pytest.mark.parametrize("cause", ["restore", "old agent"])
def test_only_data_on_makes_an_unknown_claim_known(refusal, record, cluster, cause):
    if cause == "restore":
        cluster.set_claim(CLAIM._replace(cluster="earlier", lease=2))
    else:
        cluster.set(keys.HOLDERS + UNIT, "node1")
    assert not record("--accept", "no-failover")["claim"]["known"]
    code, message = refusal("--confirm-off", "node3")
    assert (code, "--data-on NODE" in message) == (6, True)
    assert record("--data-on", "node2")["claim"]["known"]


def test_forget_deletes_the_record(raftctl, cluster):
    cluster.set(keys.place_of(UNIT, 2), None)
    assert raftctl("units", "forget", "app").code == 0
    assert (cluster.get(keys.needs_of(UNIT)), cluster.get(keys.claim_of(UNIT))) == (None, None)


def test_a_set_cannot_be_held_on_a_host_that_must_not_start_it(raftctl, cluster):
    result = raftctl("units", "hold", "app")
    assert (result.code, "cannot be held on node2" in result.err) == (6, True)
    assert cluster.get(keys.HOLDS + UNIT) is None


@pytest.mark.parametrize(("status", "in_use"), [(canned.one_down, []), (canned.healthy, [MOUNT])])
def test_a_forced_resume_releases_only_the_claim_of_a_silent_host(
    raftctl, record, cluster, status, in_use
):
    cluster.status = status()
    hold = services.Hold("node3", services.SAVED, 9)
    cluster.set(keys.HOLDS + UNIT, services.encode(hold), lease=hold.lease)
    assert raftctl("units", "resume", "--force", "app").code == 0
    assert record()["claim"]["in_use"] == in_use


def test_data_on_is_refused_on_a_host_that_lacks_the_directory(refusal, record, cluster, tmp_path):
    directory = tmp_path / "data"
    cluster.set(keys.needs_of(UNIT), json.dumps({"local_data": [str(directory)]}))
    cluster.set_claim(CLAIM._replace(in_use=()))
    code, message = refusal("--data-on", "node1")
    assert (code, "does not exist on this host" in message) == (6, True)
    directory.mkdir()
    assert record("--data-on", "node1")["claim"]["node"] == "node1"


@pytest.mark.parametrize("command", [("units", "move", "app", "node1"), ("drain", "node2")])
def test_a_disk_that_is_also_mounted_elsewhere_prevents_a_planned_move(raftctl, cluster, command):
    cluster.enqueue(2, QueueStatus.RUNS)
    cluster.enqueue(1, QueueStatus.WAITS)
    report = agents.Report(agents.RUNNING, outside_mounts=("/mnt",))
    cluster.set(keys.report_of(UNIT, 2), agents.encode(report))
    revision = cluster.revision
    result = raftctl(*command)
    assert (result.code, cluster.revision) == (6, revision)
    assert "also mounted on /mnt" in result.err


def test_a_strict_drain_of_the_host_with_the_data_changes_nothing(raftctl, cluster, fake_node):
    cluster.enqueue(2, QueueStatus.RUNS)
    cluster.enqueue(1, WAITING)
    report = agents.Report(agents.RUNNING, local_data=NEEDS.local_data)
    cluster.set(keys.report_of(UNIT, 2), agents.encode(report))
    result = raftctl("drain", "--strict", "node2")
    assert (result.code, fake_node.asked("Drain")) == (6, [])
    assert "node1 lacks its data in /var/lib/app" in result.err


def test_a_veto_follows_the_table_of_units(raftctl):
    _, row, hint, *_ = raftctl("units").text.splitlines()
    assert "  is broken: cannot start: vetoed: see below  " in row
    assert hint == f"{UNIT} on node2 {WAITING}"


@pytest.mark.parametrize(
    ("needs", "remedy"),
    [(NEEDS, "--data-on NODE`"), (NEEDS._replace(local_data=()), "--confirm-off node2`")],
)
def test_a_removal_of_the_holder_prints_how_to_start_the_set(
    raftctl, cluster, fake_node, needs, remedy
):
    cluster.enqueue(2, QueueStatus.RUNS)
    cluster.set(keys.needs_of(UNIT), json.dumps(needs._asdict()))
    cluster.set_claim(CLAIM._replace(node="node2"))
    fake_node.answers["ChangeMembers"] = change_reports.report()
    assert remedy in raftctl("members", "remove", "node2", "--dry-run").text
