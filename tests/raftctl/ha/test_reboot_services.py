"""A host keeps its turn until the services that ran before its reboot have come back."""

import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.systemd.unit import Unit
from tests.raftctl.ha.reboot_cluster import NEEDED, cluster

__all__ = ["cluster"]

DB = Unit("active", "success", id="db.service", is_enabled=True, since_s=-99, began_s=1)
STOPPED = DB._replace(state="inactive", began_s=0, pulled_by=("multi-user.target",))
CONTINUE = ("reboot", "--continue")


@pytest.fixture
def boots(cluster, raftctl):
    """A function that reboots the host, after which db.service has the given state."""

    def boot(after, before=DB):
        cluster.loaded = {before.id: before}
        assert raftctl(*NEEDED).code == 0
        cluster.boot = "boot2"
        cluster.needed = False
        cluster.loaded = {"multi-user.target": Unit("active", id="multi-user.target")}
        if after is not None:
            cluster.loaded[before.id] = after._replace(id=before.id)
        return raftctl(*NEEDED)

    return boot


@pytest.mark.parametrize(
    "after",
    [
        DB._replace(state="failed", result="exit-code"),
        DB._replace(state="activating", result="exit-code", awaits_restart=True),
        STOPPED,
    ],
    ids=["failed", "restarting", "dependency"],
)
def test_a_service_that_does_not_come_back_stops_the_rolling_reboot(cluster, raftctl, boots, after):
    done = boots(after)
    assert (done.code, "free" in cluster.done) == (ExitCode.FAILED, False)
    for text in (done.err, raftctl("reboot", "--status").text):
        assert "db.service worked before the reboot" in text
        assert "`raftctl reboot --continue` on node1" in text
    shown = json.loads(raftctl("reboot", "--status", "-o", "json").text)
    assert shown["failed_services"] == ["db.service"]

    cluster.loaded[DB.id] = DB
    assert "has rebooted and is healthy" in raftctl(*NEEDED).text
    assert cluster.turn is None


def test_a_service_must_be_active_for_20_seconds(cluster, boots):
    assert "has rebooted" in boots(DB._replace(since_s=2, restarts=1)).text
    assert cluster.monotonic() == 22


def test_a_service_that_keeps_restarting_has_not_come_back(cluster, boots):
    def restart():
        cluster.loaded[DB.id] = DB._replace(since_s=cluster.monotonic() - 15, restarts=3)

    cluster.later = restart
    assert boots(DB._replace(since_s=0)).code == ExitCode.FAILED
    assert cluster.turn["failed"] == ["db.service"]


def test_a_slow_start_keeps_the_turn_without_an_error(cluster, boots):
    done = boots(DB._replace(state="activating"))
    assert (done.code, "waiting until db.service" in done.text) == (0, True)
    assert "failed" not in cluster.turn


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (DB, None),
        (DB, STOPPED._replace(is_enabled=False)),
        (DB, STOPPED._replace(was_skipped=True)),
        (DB, STOPPED._replace(began_s=1)),
        (DB, STOPPED._replace(pulled_by=("printer.target",))),
        (DB._replace(is_oneshot=True), STOPPED),
        (DB._replace(is_enabled=False), STOPPED),
        (DB._replace(id="elected.service"), STOPPED),
        (DB._replace(restarts=9, since_s=-5), STOPPED),
        (STOPPED, STOPPED),
    ],
)
def test_other_services_do_not_delay_the_next_host(cluster, boots, before, after):
    assert "has rebooted and is healthy" in boots(after, before).text
    assert cluster.monotonic() == 0


def test_recording_the_services_keeps_a_concurrent_drain(cluster, raftctl):
    def drain_before_the_record(_):
        cluster.store.before_transaction(lambda: cluster.has_turn("node1", drained=True))
        return [DB]

    cluster.units = drain_before_the_record
    raftctl(*NEEDED)
    assert (cluster.turn["drained"], cluster.turn["services"]) == (True, ["db.service"])


def test_the_administrator_can_continue(cluster, raftctl, boots):
    cluster.check = "a check fails"
    boots(STOPPED)
    cluster.needed = True
    assert "the next host may reboot" in raftctl(*CONTINUE).text
    assert cluster.done[-2:] == ["undrain", "free"]
    assert raftctl(*CONTINUE).text == "no reboot is in progress\n"
    assert cluster.done.count("reboot") == 1


@pytest.mark.parametrize(("node", "reason"), [("node2", "on node2"), ("node1", "not rebooted")])
def test_only_the_host_that_has_rebooted_can_continue(cluster, raftctl, node, reason):
    cluster.has_turn(node)
    cluster.alone = False  # `raftctl reboot` is waiting for the turn
    done = raftctl(*CONTINUE)
    assert (done.code, reason in done.err, cluster.done) == (ExitCode.REFUSED, True, [])
