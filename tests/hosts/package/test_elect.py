"""raftd-elect@UNIT: a unit runs on at most one of three hosts."""

from __future__ import annotations

import pytest

from tests.hosts.package.elected import (
    ELECT,
    STUBBORN,
    enable,
    install,
    moves_from,
    turns,
    wait_for_work,
)
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine
from tests.support.waiting import wait_until


def test_a_unit_runs_on_one_host_at_a_time(three_hosts: Hosts) -> None:
    enable(three_hosts)
    first, second, third = three_hosts.values()
    wait_for_work(first)
    first.run("systemctl", "kill", "--signal=KILL", "app")
    assert moves_from("node1", third) == "node2"
    wait_for_work(second)
    # node1 rests after the failure, and must be a standby again before node2 is one.
    first.until("""raftctl -o json units | grep '"node":"node1","state":"[^"]*","works":true'""")
    assert first.out("raftctl", "units", "move", "app", "node3") == "node3 runs app.service"
    wait_for_work(third)
    assert first.out("raftctl", "drain", "--strict", "node3").splitlines() == [
        "node3 is drained: it is not the leader",
        "app.service runs on node1",
        "node3 is safe to stop",
    ]
    # The unit ignores that it should stop, nobody sees that, and raftctl is killed, too.
    first.run("mkdir", "/etc/systemd/system/app.service.d")
    first.write("/etc/systemd/system/app.service.d/stubborn.conf", STUBBORN)
    first.run("systemctl", "daemon-reload")
    three_hosts.cut("node1")
    first.run("systemctl", "kill", "--signal=KILL", ELECT)
    assert moves_from("node1", third) == "node2"
    wait_for_work(second)
    second.run("systemctl", "stop", ELECT)
    assert second.show("app", "ActiveState") == "inactive"
    assert moves_from("node2", third) == "node3", "a drained host is better than none"
    wait_for_work(third)
    assert turns(three_hosts) == ["node1", "node2", "node3", "node1", "node2", "node3"]


def test_the_agent_of_an_enabled_or_missing_unit_fails_with_the_reason(host: Machine) -> None:
    install(host)
    host.run("systemctl", "enable", "app")
    for service, status, sentence in (
        (ELECT, "6", f"`systemctl disable app.service`, and then `systemctl start {ELECT}`"),
        ("raftd-elect@none", "5", "there is no none.service on this host"),
    ):
        assert host.run("systemctl", "start", service, check=False).returncode != 0
        assert host.properties(service, "ActiveState", "ExecMainStatus", "NRestarts") == {
            "ActiveState": "failed",
            "ExecMainStatus": status,
            "NRestarts": "0",
        }
        assert sentence in host.journal("-u", service)


def test_a_unit_keeps_its_lock_when_it_is_restarted_or_its_agent_is_killed(host: Machine) -> None:
    """The unit is already running when its agent starts."""
    install(host)
    host.run("systemctl", "start", "app", "raftd@node1")
    host.until("raftctl status")
    process = host.show("app", "MainPID")
    host.run("systemctl", "start", ELECT)
    runs = f"systemctl show {ELECT} -P StatusText | grep '^running here since'"
    host.until(runs)
    lock = host.until("raftctl -o json locks | grep runs")
    host.run("systemctl", "kill", "--signal=KILL", ELECT)
    host.until(f"test $(systemctl show {ELECT} -P NRestarts) = 1 && {runs}")
    assert host.show("app", "MainPID") == process
    host.run("systemctl", "restart", "app")
    host.run("systemctl", "kill", "--signal=KILL", ELECT)
    host.until(f"test $(systemctl show {ELECT} -P NRestarts) = 2 && {runs}")
    wait_until(lambda: host.until("raftctl -o json locks") == lock, f"the lock is still {lock}")


def test_the_unit_stops_before_its_agent_even_if_the_agent_is_killed_meanwhile(
    host: Machine,
) -> None:
    install(host)
    host.run("mkdir", "/etc/systemd/system/app.service.d")
    slow = "[Service]\nExecStop=sh -c 'until test -e /run/killed; do sleep 0.1; done; sleep 3'\n"
    host.write("/etc/systemd/system/app.service.d/slow.conf", slow)
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "start", "raftd@node1", ELECT)
    host.until(f"systemctl show {ELECT} -P StatusText | grep '^running here since'")
    host.run("systemctl", "stop", "--no-block", ELECT)
    host.until("systemctl show app -P ActiveState | grep deactivating")
    host.run("systemctl", "kill", "--kill-whom=main", "--signal=KILL", ELECT)
    host.run("touch", "/run/killed")
    host.until(f"systemctl show {ELECT} -P ActiveState | grep -Ex 'inactive|failed'")
    assert host.show("app", "ActiveState") in {"inactive", "failed"}
    assert host.out("raftctl", "-o", "json", "locks") == ""


def test_a_standby_stops_a_unit_that_was_started_manually(host: Machine) -> None:
    install(host)
    host.run("systemctl", "start", "raftd@node1")
    host.sh("cd /; raftctl lock raftd/units/app.service sleep infinity >/dev/null 2>&1 &")
    host.until("raftctl -o json locks | grep token")
    host.run("systemctl", "start", "app", ELECT)
    host.until(f"systemctl show {ELECT} -P StatusText | grep '^node1 has'")
    host.until("test $(systemctl is-active app) = inactive")
    assert "stopping app.service: node1 has the lock for app.service" in host.journal("-u", ELECT)


def test_the_address_that_a_unit_needs_stops_with_it(host: Machine) -> None:
    install(host)
    address = "raftd-address@192.0.2.10-24"
    host.write(
        "/etc/systemd/system/raftd-address@.service", "[Service]\nExecStart=sleep infinity\n"
    )
    host.run("mkdir", "/etc/systemd/system/app.service.d")
    host.write("/etc/systemd/system/app.service.d/needs.conf", f"[Unit]\nWants={address}.service\n")
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "start", "raftd@node1", ELECT)
    host.until(f"systemctl is-active app {address}")
    host.run("systemctl", "stop", ELECT)
    assert (
        host.run("systemctl", "is-active", "app", address, check=False).stdout == "inactive\n" * 2
    )
    host.run("systemctl", "start", f"raftd-elect@{address}")
    host.until(f"systemctl is-active {address}")
    host.until(f"raftctl units | grep -F '{address}.service  node1  runs'")


@pytest.mark.long
def test_a_drain_applies_to_a_unit_that_is_added_later(three_hosts):
    three_hosts["node1"].sh("raftctl drain; raftctl drain node2")
    for host in three_hosts.values():
        install(host)
        host.run("systemctl", "enable", "--now", ELECT)
    three_hosts["node1"].until("raftctl units | grep 'node3 *runs'")
