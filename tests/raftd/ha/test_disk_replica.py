"""The replica daemon repairs DRBD's state and logs failures. tests/hosts/disks has real DRBD."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.ha.base.failure import refuse
from raftd.ha.disk import copy as copies
from raftd.ha.disk import directory, replica, users
from raftd.ha.disk.main import main
from raftd.ha.disk.replica import Replica
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import ALONE, BOTH, FROZEN, IN_SYNC, KEY, ME, PEER, RECORD, host
from tests.raftd.ha.unit_graph import APP, IP

__all__ = ["host"]


def test_the_replica_daemon_logs_an_outage_once_and_its_state_at_the_debug_level(host):
    host.arrange(IN_SYNC)
    lines, topics = [], {}
    system = SimpleNamespace(
        log=lines.append,
        debug=lambda line, topic="": topics.update({topic: line}),
        report_status=print,
    )
    daemon = Replica(host.copy, Store.of(host.copy, host.clock), system)
    for host.has_quorum in (True, False, False, True, True):
        daemon.step()
        host.sleep(100)
    assert lines == [
        "<4>cannot read or update the list of current copies: there is no quorum",
        "<5>calls to the node work again",
    ]
    assert str(IN_SYNC) in topics["state"]


def new_replica(host, **methods):
    system = SimpleNamespace(log=print, debug=print, report_status=print, **methods)
    return Replica(host.copy, Store.of(host.copy, host.clock), system)


def run_replica(host, seconds, daemon=None, step_s=1):
    daemon = daemon or new_replica(host)
    for _ in range(seconds // step_s):
        daemon.step()
        host.sleep(step_s)


def test_a_freeze_without_a_quorum_lasts_until_the_disk_must_stop(host):
    host.arrange(FROZEN)
    host.has_quorum = False
    run_replica(host, 30)
    assert not host.ran("drbd")
    host.outputs["list-jobs"] = "41 raftd-disk@shop.service stop waiting"
    run_replica(host, 6)
    steps = [each.split()[:2][-1] for each in host.commands if "systemctl" not in each]
    assert steps == ["kill", "disconnect", "detach", "resume-io"]


@pytest.mark.parametrize("current", [BOTH, PEER])
def test_a_frozen_host_retries_its_handler_only_if_it_is_listed(host, current):
    host.arrange(FROZEN, current)
    run_replica(host, 15)
    assert host.commands.count("drbdadm connect shop") == (current == BOTH)
    assert host.ran("resume-io") == (current == PEER)


def test_a_host_whose_disk_has_failed_lists_its_peer_and_disconnects(host):
    host.arrange(IN_SYNC._replace(disk=rules.DISKLESS), ME)
    run_replica(host, 1)
    assert host.current == PEER
    assert host.ran("drbdsetup down")
    assert (host.top / "run/raftd-disk/shop.state").read_text().startswith("failed its copy")


def test_the_users_are_recorded_by_the_daemon_and_before_a_promotion(host, monkeypatch, capsys):
    host.arrange(IN_SYNC)
    monkeypatch.setattr(users, "record", lambda *_, **__: refuse("no entry"))
    assert (main(["promote", "shop"]), host.ran("primary")) == (1, False)
    run_replica(host, 1)
    assert "use the disk: no entry" in capsys.readouterr().out


# ---- repairs

STOP_DISK = "systemctl stop --no-block raftd-disk@shop.service"
STANDALONE = ALONE._replace(link=rules.STANDALONE)


def changes(host):
    """Return the commands that have changed something."""
    queries = ("show", "dump", "list-jobs")
    return [command for command in host.commands if command.split()[1] not in queries]


@pytest.mark.parametrize(
    ("view", "current", "mark", "expected"),
    [
        (IN_SYNC._replace(primary=True), BOTH, "", []),
        (IN_SYNC._replace(primary=True, disk=rules.DISKLESS), PEER, "", []),
        (ALONE._replace(primary=True), ME, "", []),
        (ALONE._replace(primary=True), PEER, "", [STOP_DISK]),
        (ALONE._replace(primary=True, disk=rules.DISKLESS), ME, "", [STOP_DISK]),
        (ALONE._replace(disk=rules.OUTDATED), PEER, "", []),
        (STANDALONE, PEER, "", ["drbdadm connect shop"]),
        (STANDALONE, PEER, "diverged", []),
        (STANDALONE, ME, "diverged", ["drbdadm connect shop"]),
    ],
)
def test_the_daemon_changes_only_what_the_state_requires(host, view, current, mark, expected):
    host.arrange(view, current)
    host.copy._replace(stable_device="/dev/x").save()
    host.copy.mark(mark)
    daemon = new_replica(host)
    run_replica(host, 1 if STOP_DISK in expected else 2, daemon)
    assert changes(host) == expected


def test_a_list_from_before_a_promotion_does_not_stop_the_new_primary(host):
    host.arrange(ALONE, PEER)
    host.before_call = lambda _: host.show(ALONE._replace(primary=True))
    run_replica(host, 1)
    assert not host.ran(STOP_DISK)


@pytest.mark.parametrize("states", [["inactive", "failed"], ["inactive", "activating"]])
def test_a_primary_without_its_unit_is_demoted_unless_the_unit_starts(host, monkeypatch, states):
    host.arrange(IN_SYNC._replace(primary=True))
    monkeypatch.setattr(replica.properties, "value", lambda *_, left=[*states]: left.pop(0))
    run_replica(host, 1)
    assert host.ran("secondary") == ("failed" in states)


def test_a_repair_is_skipped_if_the_state_changes_before_the_lock_is_taken(host, monkeypatch):
    host.arrange(IN_SYNC._replace(disk=rules.DISKLESS), PEER)
    locked = replica.locked
    monkeypatch.setattr(replica, "locked", lambda *lock: host.show(IN_SYNC) or locked(*lock))
    run_replica(host, 1)
    assert not host.ran("down")


def test_a_disk_that_keeps_failing_is_attached_less_and_less_often(host, monkeypatch):
    host.arrange(ALONE._replace(disk=rules.DISKLESS), PEER)
    attached_at = []

    def attach(_drbd):
        attached_at.append(host.now - 1000)
        host.show(ALONE._replace(disk=rules.DISKLESS))

    monkeypatch.setattr(replica.Drbd, "up", attach)
    monkeypatch.setattr(replica.Drbd, "down", lambda _: (host.top / "drbd").write_text(""))
    run_replica(host, 50, step_s=5)
    assert attached_at == [5, 20, 45]


def test_a_connection_clears_the_marks_and_the_mount_point_is_cleared_only_on_a_secondary(
    host, monkeypatch
):
    cleared = []
    monkeypatch.setattr(directory, "clear", lambda copy: cleared.append(copy.read_view()))
    blank = ALONE._replace(disk=rules.INCONSISTENT)
    target = IN_SYNC._replace(disk=rules.INCONSISTENT)
    host.copy.mark("diverged")
    for view in (blank, ALONE._replace(primary=True), ALONE, target):
        host.arrange(view)
        run_replica(host, 1)
        assert host.copy.is_marked("diverged") != view.is_connected
    assert cleared == [ALONE, target]


@pytest.mark.parametrize("cause", ["none", "guard", "member", "address stays"])
def test_a_freeze_is_abandoned_after_a_grace_period_if_its_set_must_stop(host, monkeypatch, cause):
    host.arrange(FROZEN)
    host.has_quorum = False
    members = [SetUnit(APP, "elected"), SetUnit(IP, "address"), SetUnit(host.copy.mount, "mount")]
    monkeypatch.setattr(Files, "sets_with", lambda *_: [APP])
    monkeypatch.setattr(Files, "members", lambda *_: members)
    monkeypatch.setattr(Files, "permits", lambda _: cause in {"none", "member"})
    host.outputs["list-jobs"] = f"1 {APP} {'stop' if cause == 'member' else 'start'} waiting\n\n"
    daemon = new_replica(
        host,
        load_spared=lambda _: {},
        kill=lambda unit, _: host.commands.append(f"kill {unit}"),
        remove_address=lambda *_: cause != "address stays",
    )
    run_replica(host, 4, daemon, step_s=4)
    daemon.step()
    assert not host.ran("kill")
    host.sleep(1)
    daemon.step()
    assert host.ran(f"kill {APP}") == (cause != "none")
    assert host.ran("resume-io") == host.ran(STOP_DISK) == (cause in {"guard", "member"})


def test_a_frozen_host_without_a_connection_connects_before_it_retries_its_handler(host):
    host.arrange(FROZEN._replace(link=rules.STANDALONE))
    run_replica(host, 20, step_s=5)
    assert [command.split()[1] for command in changes(host)] == ["connect", "disconnect", "connect"]


# ---- reports


def test_the_report_follows_the_state_and_returns_with_a_new_lease_after_an_outage(host):
    host.arrange(IN_SYNC)
    host.put(KEY, disks.encode(RECORD._replace(owners=("user root", "group no-such-group"))))
    key = "raftd/replicas/shop/node1"
    methods = []
    host.before_call = methods.append
    daemon = new_replica(host)
    run_replica(host, 3, daemon)
    assert [methods.count(method) for method in ("Grant", "KeepAlive", "Put")] == [1, 1, 1]
    host.copy.mark("diverged")
    host.show(ALONE)
    host.store.revoke(host.store.item(key).lease)
    host.sleep(10)
    run_replica(host, 2, daemon)
    report = disks.decode_all({"shop": host.store.get(KEY)}, {"shop/node1": host.store.get(key)})
    own = report["shop"].reports["node1"]
    assert (own.view, own.diverged, own.ids, own.problem) == (ALONE, True, ("0", "missing"), "")
    assert own.device == own.stable_device == "/dev/x"


@pytest.mark.parametrize(
    ("fault", "state"), [("", "current"), ("quorum", "unknown"), ("handlers", "unknown")]
)
def test_the_agent_learns_that_a_copy_is_current_only_if_that_is_certain(host, fault, state):
    host.arrange(IN_SYNC)
    host.has_quorum = fault != "quorum"
    if fault == "handlers":
        host.outputs["dump"] = ""
    run_replica(host, 1)
    assert Path(f"{copies.RUN}/shop.state").read_text().split()[0] == state


@pytest.mark.parametrize(
    ("view", "jobs", "pauses", "is_taken_down"),
    [
        (IN_SYNC, "1 shutdown.target start waiting", 8, True),
        (IN_SYNC._replace(primary=True), "1 shutdown.target start waiting", 8, False),
        (ALONE, "", 2, False),
    ],
)
def test_the_daemon_idles_while_all_is_well_and_disconnects_a_secondary_at_shutdown(
    host, view, jobs, pauses, is_taken_down
):
    host.arrange(view)
    host.outputs["list-jobs"] = jobs
    daemon = new_replica(host, must_exit=False, pause=host.sleep)
    step = daemon.step
    steps_at = []

    def step_twice():
        steps_at.append(host.now)
        daemon._host.must_exit = len(steps_at) == 2
        step()

    daemon.step = step_twice
    daemon.run()
    assert steps_at == [1000, 1000 + pauses * replica.POLL_S] == [1000, host.now]
    assert host.ran("down") == is_taken_down


@pytest.mark.parametrize(
    ("disk", "state"), [(IN_SYNC.disk, disks.UNKNOWN), (rules.DISKLESS, disks.FAILED)]
)
def test_a_wrong_configuration_blocks_a_current_copy_but_hides_no_failed_disk(
    host, monkeypatch, disk, state
):
    host.arrange(IN_SYNC._replace(disk=disk))
    monkeypatch.setattr(replica.Drbd, "problem", lambda _: "it uses protocol A")
    states = []
    monkeypatch.setattr(copies.Copy, "mark", lambda _, kind, text="": states.append((kind, text)))
    run_replica(host, 3)
    assert dict(states)["state"].startswith(f"{state} its copy of shop")
