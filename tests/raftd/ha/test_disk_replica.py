"""The replica daemon repairs DRBD's state and logs failures. tests/hosts/disks has real DRBD."""

from types import SimpleNamespace

import pytest

from raftd.ha.base.failure import refuse
from raftd.ha.disk import users
from raftd.ha.disk.main import main
from raftd.ha.disk.replica import Replica
from raftd.ha.disk.store import Store
from raftd.workloads import disk_rules as rules
from tests.raftd.ha.disk_host import BOTH, FROZEN, IN_SYNC, ME, PEER, host

__all__ = ["host"]


def test_the_replica_daemon_logs_an_outage_once_and_its_state_at_the_debug_level(host):
    host.arrange(IN_SYNC)
    lines, topics = [], {}
    system = SimpleNamespace(
        log=lines.append,
        debug=lambda line, topic="": topics.update({topic: line}),
        report_status=print,
    )
    replica = Replica(host.copy, Store.of(host.copy, host.clock), system)
    for host.has_quorum in (True, False, False, True, True):
        replica.step()
        host.sleep(100)
    assert lines == [
        "<4>cannot read or update the list of current copies: there is no quorum",
        "<5>calls to the node work again",
    ]
    assert str(IN_SYNC) in topics["state"]


def run_replica(host, seconds):
    system = SimpleNamespace(log=print, debug=print, report_status=print)
    replica = Replica(host.copy, Store.of(host.copy, host.clock), system)
    for _ in range(seconds):
        replica.step()
        host.sleep(1)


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
