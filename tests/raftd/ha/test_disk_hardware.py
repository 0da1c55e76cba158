"""The replica daemon with devices that hang, fail or change their names."""

import json
import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.ha.base.failure import refuse
from raftd.ha.disk import copy as copies
from raftd.ha.disk import drbd
from raftd.ha.disk.device_names import stable_name
from raftd.ha.disk.main import main
from raftd.ha.disk.monitor import Monitor
from raftd.ha.disk.replica import Replica
from raftd.ha.disk.store import Store
from raftd.workloads import disk_rules as rules
from tests.raftd.ha.disk_host import BOTH, FROZEN, IN_SYNC, ME, PEER, host

__all__ = ["host"]
PRIMARY = IN_SYNC._replace(primary=True)
FAILED_SOURCE = rules.View(rules.CONNECTED, False, rules.DISKLESS, rules.INCONSISTENT)
REATTACHED = rules.View(rules.STANDALONE, False, rules.UP_TO_DATE, rules.OUTDATED)


def daemon_of(host):
    """Return a function that runs a new daemon for some steps, and returns its report."""
    system = SimpleNamespace(log=print, debug=print, report_status=lambda _: None)
    replica = Replica(host.copy, Store.of(host.copy, host.clock), system)

    def run(steps=1, seconds=1):
        for _ in range(steps):
            host.sleep(seconds)
            replica.step()
        return replica._report

    return run


def show_device(host, completed=0, in_flight=0):
    copies.write_file(f"{copies.SYS}/block/drbd100/slaves/x", "")
    copies.write_file(f"{copies.SYS}/class/block/x/stat", f"0 0 0 0 {completed} 0 0 0 {in_flight}")


def test_only_a_device_without_progress_is_reported_as_stalled(host):
    host.arrange(PRIMARY)
    choose, run, completed = random.Random(1), daemon_of(host), 0
    kinds = {
        "idle": (PRIMARY, "lo:0 pe:0", 0),
        "leaked count": (PRIMARY, "lo:0 pe:0", 1),
        "slow": (PRIMARY, "lo:9 pe:0", 9),
        "peer hangs": (PRIMARY, "lo:9 pe:9", 0),
        "frozen": (FROZEN, "lo:9 pe:0", 0),
        "hangs": (PRIMARY, "lo:1 pe:1", 1),
        "suspended": (PRIMARY, "lo:1 pe:0", 0),
    }
    for kind in choose.sample([*kinds] * 3, 21):
        view, counters, in_flight = kinds[kind]
        host.show(view, counters)
        for step in range(choose.randint(4, 6)):
            completed += step == 0 or (kind == "slow" and step % 2)
            show_device(host, completed, in_flight)
            assert run(1, 10).stalled == (kind in {"hangs", "suspended"} and step >= 3), kind


def test_a_hanging_copy_is_neither_made_the_only_one_nor_detached(host):
    host.arrange(FROZEN)
    host.show(FROZEN, "lo:1")
    show_device(host, in_flight=1)
    host.outputs["list-jobs"] = "41 raftd-disk@shop.service stop waiting"
    (run := daemon_of(host))(20)
    assert (main(["fence-peer", "shop"]), host.current, host.ran("drbd")) == (1, BOTH, False)
    show_device(host, completed=1)
    run()
    assert host.ran("detach")
    assert main(["fence-peer", "shop"]) == 4


def test_a_hanging_device_is_left_alone_even_if_its_resync_cannot_be_examined(host, monkeypatch):
    host.arrange(FROZEN, PEER)
    host.show(FROZEN, "lo:1")
    show_device(host, in_flight=1)
    host.has_quorum = False
    (run := daemon_of(host))(2, 10)
    host.has_quorum = True
    monkeypatch.setattr(Monitor, "guard_resync", lambda *_: refuse("no space"))
    run()
    assert not host.ran("detach")


def test_a_failed_resync_is_repeated_only_when_the_device_is_readable(host):
    host.arrange(FAILED_SOURCE, ME)
    host.outputs["badblocks"] = "4711\n"
    daemon_of(host)()
    host.show(REATTACHED)
    drbd.Drbd(host.copy).up()
    report = (run := daemon_of(host))(48, 1800)
    assert (report.resync_paused, report.bad_block) == (True, 4711)
    assert not host.ran("connect")
    assert not host.ran("adjust")
    assert sum("badblocks" in each for each in host.commands) < 8
    host.outputs["badblocks"] = ""
    assert not run(3, 86400).resync_paused
    assert host.ran("drbdadm connect")


def test_a_device_that_fails_only_during_resyncs_is_rarely_retried(host):
    host.arrange(FAILED_SOURCE, ME)
    run, attempts = daemon_of(host), 0
    for _ in range(100):
        run(1, 400)
        attempts += host.ran("connect")
        host.show(FAILED_SOURCE if host.ran("connect") else REATTACHED)
        host.commands.clear()
    assert attempts == 3


@pytest.mark.parametrize(
    "disk, current", [(rules.CONSISTENT, ME), (rules.UP_TO_DATE, PEER), (rules.UP_TO_DATE, None)]
)
def test_a_copy_that_needs_its_peer_connects_despite_a_bad_sector(host, disk, current):
    host.arrange(REATTACHED._replace(disk=disk), current)
    copies.write_file(host.copy.saved("unreadable"), "4711")
    daemon_of(host)()
    assert host.ran("drbdadm connect")


def link(host, name, target="/dev/x"):
    (path := host.top / "dev" / name).parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)
    return str(path)


def test_only_a_name_that_can_change_is_replaced(host):
    unstable = [link(host, each) for each in ("disk/by-uuid/1", "disk/by-path/1", "block/8:0")]
    link(host, "disk/by-id/wwn-0", "/dev/other")
    assert stable_name("/dev/x") == "/dev/x"
    stable = [link(host, each) for each in ("disk/by-id/wwn-1", "disk/by-id/ata-1", "vg0/shop")]
    assert {stable_name(each) for each in ("/dev/x", *unstable)} == {stable[0]}
    assert [*map(stable_name, stable)] == stable


@pytest.mark.parametrize("owner", ["", "common", "resource"])
def test_a_disk_of_0_4_gets_its_stable_name_at_the_next_attach(host, owner):
    host.arrange(PRIMARY)
    settings = json.loads((saved := Path(host.copy.saved("json"))).read_text())
    saved.write_text(json.dumps({k: v for k, v in settings.items() if k != "stable_device"}))
    (resource := drbd.Drbd(host.copy)).write_file()
    file, own = Path(resource.file), "ko-count 9;"
    file.write_text(file.read_text().replace("ko-count 2;", own * (owner == "resource")))
    file.with_name("global_common.conf").write_text(f"# ko-count\n{own * (owner == 'common')}")
    stable = link(host, "disk/by-id/wwn-1")
    show_device(host)
    assert daemon_of(host)(2).path == stable
    assert host.ran("--ko-count=2") == ("ko-count 2;" in file.read_text()) == (not owner)
    assert not host.ran("adjust")
    host.outputs["show shop"] = '\tdisk\t\t"/dev/x";'
    (resource := drbd.Drbd(copies.load("shop"))).write_file()
    assert stable not in file.read_text()
    resource.up()
    assert f'disk "{stable}";' in file.read_text()
    assert host.ran(f"{stable} internal read-dev-uuid")
