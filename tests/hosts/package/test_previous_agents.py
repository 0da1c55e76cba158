"""Upgrades booted hosts from the previous release, while its agents and watchdog daemons run.

earlier.py builds that package from git.
"""

import json
import threading
import time
from contextlib import contextmanager

import pytest

from raftd import __version__
from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.chaos.shapes import KEEPER, WATCHDOG
from tests.hosts.chaos.watchdog import Watchdog
from tests.hosts.package.elected import ELECT, STUBBORN, enable, turns, wait_for_work
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.support.waiting import EXPIRY_PATIENCE_S

ADDRESS = "raftd-address@192.0.2.10-24.service"
UNITS = "/etc/systemd/system"
MOUNT = "srv-data.mount"
WEB = "raftd-elect@web"
FENCED_SET = f"[Unit]\nBindsTo={ADDRESS}\nAfter={ADDRESS}\nRequiresMountsFor=/srv/data\n"


def upgrade(host, node):
    """Upgrade the node, and replace the agent by killing it."""
    host.sh(f"dpkg -i /shared/raftd.deb; systemctl restart raftd@{node}")
    host.sh(f"systemctl kill --signal=KILL {ELECT}")


def wait_for_reports(host, *phases):
    """Wait until the agents of this version report these phases."""
    reports = f"raftctl kv range raftd/agents/ | grep -F '\"{__version__}\"'"
    reported = f"{reports} | grep -oE 'running|waiting' | sort | xargs"
    host.until(f"test \"$({reported})\" = '{' '.join(phases)}'")


def wait_for_holder(hosts, node):
    hosts[node].until(f"systemctl is-active app && systemctl is-active {ADDRESS}")
    others = [host for name, host in hosts.items() if name != node]
    assert not any("192.0.2.10/" in each.in_network("ip", "address") for each in others)


def fail_over(hosts, holder, following):
    """The service ignores SIGTERM, so it runs for as long as its agent allows."""
    (third,) = set(hosts) - {holder, following}
    hosts[third].sh(f"systemctl restart {ELECT}")
    hosts[third].until(f"systemctl show {ELECT} -P StatusText | grep -E '^{holder} (has|runs)'")
    hosts.cut(holder)
    wait_for_holder(hosts, following)
    hosts.heal(holder)
    hosts[holder].until(f"systemctl show {ELECT} -P StatusText | grep -E '^{following} (has|runs)'")


@pytest.mark.long
@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
def test_old_and_new_agents_exclude_each_other_and_a_new_one_takes_over(old_hosts):
    hosts = old_hosts
    for host in hosts.values():
        host.sh(f"mkdir {UNITS}/app.service.d")
        needs = f"[Unit]\nBindsTo={ADDRESS}\nAfter={ADDRESS}\n"
        host.write(f"{UNITS}/app.service.d/more.conf", needs + STUBBORN)
    enable(hosts)
    wait_for_holder(hosts, "node1")
    wait_for_reports(hosts["node1"])

    upgrade(hosts["node2"], "node2")
    wait_for_reports(hosts["node2"], "waiting")
    fail_over(hosts, "node1", "node2")
    fail_over(hosts, "node2", "node1")

    runs = [hosts["node1"].show(each, "InvocationID") for each in ("app", ADDRESS)]
    upgrade(hosts["node1"], "node1")
    wait_for_reports(hosts["node1"], "running", "waiting")
    hosts["node1"].sh("sleep 19")  # longer than the lease that it has taken over
    assert [hosts["node1"].show(each, "InvocationID") for each in ("app", ADDRESS)] == runs
    fail_over(hosts, "node1", "node3")
    assert turns(hosts) == ["node1", "node2", "node1", "node3"]


@contextmanager
def watchdogs(hosts):
    """Give each host a stand-in watchdog, which cuts its power when it expires.

    Yields a dictionary with the time of each host's reset, on the monotonic clock, which all
    these hosts share."""
    resets, is_over = {}, threading.Event()
    devices = {node: Watchdog(host) for node, host in hosts.items()}
    for node, host in hosts.items():
        host.run("mkfifo", f"/dev/{WATCHDOG}")
        devices[node].has_expired()  # This opens the FIFO, which the daemon needs for its start.

    def watch():
        while not is_over.wait(0.1):
            for node, device in devices.items():
                if node not in resets and device.has_expired():
                    hosts.power_off(node)
                    resets[node] = time.monotonic()

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield resets
    finally:
        is_over.set()
        thread.join()
        for device in devices.values():
            device.lose_power()


def elect_with_preferences(hosts):
    """node1 runs the fenced set of app, with an address and a mount, and node2 runs web."""
    for host in hosts.values():
        host.sh(f"mkdir -p {UNITS}/app.service.d /etc/raftd/units /disk")
        host.write(f"{UNITS}/app.service.d/more.conf", FENCED_SET)
        host.write(f"{UNITS}/{MOUNT}", "[Mount]\nWhat=/disk\nWhere=/srv/data\nOptions=bind\n")
        host.write(f"{UNITS}/web.service", "[Service]\nExecStart=sleep infinity\n")
        host.write("/etc/raftd/units/app.toml", "fence = true\n")
        host.run("systemctl", "enable", "--now", KEEPER)
    enable(hosts)
    hosts["node1"].until("raftctl units prefer app node1 node3")
    hosts["node1"].until("raftctl units prefer web node2 --return-after 1s")
    for node in ("node2", "node1", "node3"):
        hosts[node].run("systemctl", "enable", "--now", WEB)
    wait_for_holder(hosts, "node1")
    wait_for_work(hosts["node1"])
    hosts["node2"].until("systemctl is-active web")
    wait_until_healthy(hosts["node1"])


def wait_until_healthy(host):
    """Wait until all six agents have a place and a report, and those of app can fence."""
    host.until('test "$(raftctl kv range raftd/agents/ --keys-only | grep -c json)" = 6')
    fenced = """raftctl kv range raftd/agents/app.service/ | grep -c '"fence": "on"'"""
    host.until(f'test "$({fenced})" = 3')
    host.until("raftctl status | grep 'any one node'")


def upgrade_and_reload(host):
    """Follow docs/operations/upgrade.md, and wait until the host's agents run this version."""
    assert "will fail" not in host.sh("dpkg -i /shared/raftd.deb")
    host.sh("raftctl --timeout 60 restart")
    wait_until_healthy(host)
    host.sh("systemctl reload 'raftd-elect@*.service'")
    for agent in (ELECT, WEB):
        since_reload = f"journalctl -u {agent} | sed -n '/re-executing/,$p'"
        host.until(f"{since_reload} | grep -E 'running here|has the lock| runs'")


def what_must_not_change(hosts):
    """Return the runs of the services, the places in the queues, and the preferences."""
    first, second, _ = hosts.values()
    listed = [json.loads(line) for line in first.until("raftctl -o json units").splitlines()]
    return {
        "app": [first.show(each, "InvocationID") for each in ("app", ADDRESS, MOUNT)],
        "web": second.show("web", "InvocationID"),
        "watchdog daemons": [host.show(KEEPER, "InvocationID") for host in hosts.values()],
        "places": first.until("raftctl kv range raftd/units/ --keys-only").split(),
        "preferences": {each["unit"]: each["preference"]["nodes"] for each in listed},
    }


@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_preferences_and_a_fenced_set_outlive_the_upgrade(old_hosts):
    hosts = old_hosts
    first, second, third = hosts.values()
    with watchdogs(hosts) as resets:
        elect_with_preferences(hosts)
        before = what_must_not_change(hosts)
        for host in hosts.values():
            upgrade_and_reload(host)
        wait_for_reports(first, *["running"] * 2, *["waiting"] * 4)
        wait_until_healthy(first)
        assert what_must_not_change(hosts) == before
        assert turns(hosts) == ["node1"]

        second.sh(f"systemctl stop {WEB}")
        second.until("raftctl units | grep -E '^web.service +node[13] +runs '")
        second.sh(f"systemctl start {WEB}")
        second.until("systemctl is-active web")  # It fails back, as the old release was told.
        assert resets == {}

        # A process prevents the unmount. The watchdog daemon, which is still the old one, must
        # understand the new agent's deadline. node2 is next in the queue, but node3 is preferred.
        first.until("raftctl leader transfer node3")
        first.run("systemd-run", "sh", "-c", "cd /srv/data; touch busy; exec sleep infinity")
        first.until("test -e /srv/data/busy")
        hosts.cut("node1")
        third.until(f"systemctl is-active app && systemctl is-active {ADDRESS}", EXPIRY_PATIENCE_S)
        mounted_at = int(third.show(MOUNT, "ActiveEnterTimestampMonotonic")) / 1e6
        assert list(resets) == ["node1"]
        assert resets["node1"] < mounted_at
        second.sh("test ! -e /var/lib/app")
