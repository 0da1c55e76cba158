"""`raftctl units add` refuses a setup that could corrupt or lose data."""

from types import SimpleNamespace

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.local.files import Files
from raftd.ha.provision import plan, recording, safety
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads.services import Candidate
from raftd.workloads.set_records import DataClaim, Needs, SetRecord
from raftd.workloads.status import VETOED, QueueStatus
from tests.raftd.ha.provision.setups import apply, ask
from tests.raftd.ha.unit_graph import APP, graph

MOUNT = "srv.mount"
DISK = "/dev/sdb1"
DATA = ("/var/lib/app",)
ON_NODE2 = DataClaim("node2", "machine2", "cluster")


@pytest.fixture
def host(own, monkeypatch):
    """Return what this host has and what the cluster has recorded. Tests change it."""
    host = SimpleNamespace(what="", command="app", facts=[], others=[], record=SetRecord(APP))
    monkeypatch.setattr(safety, "_uuid", lambda _: "1234")
    monkeypatch.setattr(safety, "_command_texts", lambda _: [host.command])
    monkeypatch.setattr(recording.records, "read", lambda *_: host.record)
    monkeypatch.setattr(recording.Recording, "_other_records", lambda _: host.others)
    return host


def refusal(host, *accepted, seen=(), is_add=True, **options):
    """Return why the command is refused, or an empty string."""
    units = graph(*host.facts, *([f"{APP} pulls {MOUNT}"] if host.what else []))
    units.units[MOUNT] = units[MOUNT]._replace(what=host.what)
    made = plan.make(ask("app", **options), units)
    try:
        checker = recording.Recording(None, made, units, accepted)
        checker.check(seen, "node1", is_add=is_add, is_standby=False)
    except Failure as failure:
        code, message = failure.code, str(failure)
    else:
        return ""
    assert code is ExitCode.REFUSED
    return message


@pytest.mark.parametrize("what", ["", "filer:/export"])
def test_a_service_without_data_on_a_disk_is_accepted(host, what):
    host.what = what
    assert refusal(host) == ""


@pytest.mark.parametrize(
    ("change", "safe_way", "risk"),
    [
        ({"what": DISK}, "--fence", "unfenced-disk"),
        ({"command": "docker run app"}, "slice", "unprotected-container"),
        ({"facts": [f"{APP} pulls drbd@r0.service"]}, "--fence", "unfenced-disk"),
    ],
    ids=["disk", "container", "drbd"],
)
def test_what_raftd_cannot_stop_needs_a_fence_or_an_accepted_risk(host, change, safe_way, risk):
    vars(host).update(change)
    message = refusal(host)
    assert message.index(safe_way) < message.index(f"--accept {risk}")
    assert refusal(host, "local-data") == message
    assert refusal(host, fence=True) == refusal(host, risk) == refusal(host, "no-failover") == ""


@pytest.mark.parametrize("source", ["seen", "recorded"])
def test_local_data_needs_a_disk_or_an_accepted_risk(host, source):
    seen = DATA if source == "seen" else ()
    host.record = SetRecord(APP, Needs(local_data=() if seen else DATA), ON_NODE2)
    message = refusal(host, seen=seen)
    assert message.index("raftctl disks add") < message.index("--accept local-data")
    assert refusal(host, "local-data", seen=seen) == refusal(host, "no-failover", seen=seen) == ""
    assert refusal(host, seen=seen, is_add=False) == ""


def test_a_mount_that_covers_the_data_makes_the_setup_safe(host):
    host.what = "filer:/export"
    host.record = SetRecord(APP, Needs(local_data=("/srv/app",)), ON_NODE2)
    assert refusal(host) == ""


@pytest.mark.parametrize(
    ("needs", "option"),
    [
        (Needs({"other.mount": ""}), "--remove other.mount"),
        (Needs({MOUNT: "5678"}), f"--remove {MOUNT}"),
        (Needs(safeguards=("fence",)), "--remove fence"),
        (Needs(safeguards=("exclusive",)), "--remove exclusive"),
    ],
    ids=["mount", "uuid", "fence", "exclusive"],
)
def test_a_host_that_lacks_a_recorded_need_is_refused(host, needs, option):
    host.what = DISK
    host.record = SetRecord(APP, needs, ON_NODE2)
    assert f"`raftctl units record {APP} {option}`" in refusal(host, "no-failover")


def test_a_disk_of_another_set_is_refused_even_with_a_fence(host, monkeypatch):
    host.what = DISK
    host.others = [SetRecord("db.service", Needs({"var-db.mount": "1234"}))]
    assert f"{APP} and db.service both need {MOUNT}" in refusal(host, fence=True)
    host.others = []
    members = [SetUnit("web.service", "elected"), SetUnit(MOUNT, "mount")]
    monkeypatch.setattr(Files, "other_sets", lambda _: {"web.service": members})
    assert f"{APP} and web.service both need {MOUNT}" in refusal(host, fence=True)


@pytest.mark.parametrize(
    "record",
    [
        SetRecord(APP, Needs(local_data=DATA), ON_NODE2),
        SetRecord(APP, Needs(), ON_NODE2._replace(in_use=(MOUNT,))),
    ],
    ids=["data", "disk"],
)
def test_a_running_service_does_not_take_over_the_claim_of_an_absent_host(host, record):
    host.record = record
    assert refusal(host, "no-failover") == ""
    host.facts = [f"{APP} is active"]
    assert "must be stopped first" in refusal(host, "no-failover")


def test_the_fence_of_a_shared_disk_is_dropped_only_with_an_accepted_risk(host, own):
    own.pending.parent.mkdir(parents=True)
    apply(own, ask("app", fence=True))
    host.what = DISK
    host.record = SetRecord(APP, Needs(safeguards=("fence",)), ON_NODE2)
    assert "could not fail over safely" in refusal(host, is_add=False)
    assert refusal(host, "no-failover", is_add=False) == refusal(host, "no-failover") == ""


def test_a_veto_for_data_that_was_recorded_during_the_command_is_no_failure(host):
    units = graph()
    checker = recording.Recording(None, plan.make(ask("app"), units), units, ())
    vetoed = Candidate("node1", 1, f"{QueueStatus.CANNOT_START}{VETOED}its data is on node2", 0)
    assert not checker.explains(vetoed)
    host.record = SetRecord(APP, Needs(local_data=DATA), ON_NODE2)
    assert checker.explains(vetoed)
