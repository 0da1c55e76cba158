"""Crash loops, broken standbys, lost links and reloads, with the real systemd and its journal."""

from __future__ import annotations

import json

from tests.hosts.package.elected import ELECT, drop_in, enable, moves_from, wait_for_work
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine

RESTARTS = "[Service]\nRestart=always\nExecStop=/bin/false\n[Unit]\nStartLimitIntervalSec=0\n"
"""Each stop counts as a failure for systemd, as with a service that exits with 143 on SIGTERM."""
ADDRESS = "raftd-elect@raftd-address@198.51.100.10-24"


def end_process(host: Machine, signal: str) -> None:
    """Signal the service, and wait until systemd has restarted it."""
    run = host.show("app", "InvocationID")
    host.run("systemctl", "kill", "--kill-whom=main", f"--signal={signal}", "app")
    host.until(f'test "$(systemctl show app -P InvocationID)" != "{run}"')


def test_a_crash_loop_moves_the_service_and_one_command_resets_the_host(three_hosts: Hosts):
    enable(three_hosts)
    first, second, third = three_hosts.values()
    drop_in(first, RESTARTS)
    for _ in range(3):
        first.run("systemctl", "restart", "app")
    drop_in(first, RESTARTS.replace("ExecStop=/bin/false\n", ""))
    for signal in ("TERM", "TERM", "TERM", "KILL", "KILL"):
        end_process(first, signal)
        wait_for_work(first)
    first.run("sleep", "4")
    assert json.loads(third.out("raftctl", "-o", "json", "units"))["node"] == "node1"
    end_process(first, "SEGV")
    assert moves_from("node1", third) == "node2"
    third.until("raftctl units | grep 'on node1 is broken: has failed (3 or more crashes in 5'")

    run, agents = second.show("app", "InvocationID"), [first, second]
    pids = [each.show(ELECT, "MainPID") for each in agents]
    for each in agents:
        each.run("systemctl", "reload", ELECT)
        each.until(
            "journalctl -t raftd-elect | grep -A1 reloading: | grep -E 'lock for app|running here'"
        )
    assert [each.show(ELECT, "MainPID") for each in agents] == pids
    assert second.show("app", "InvocationID") == run
    assert "on node1 is broken" in third.out("raftctl", "units")

    said = third.out("raftctl", "units", "reset-failed", "app")
    assert said == "node1 is eligible for app.service again"
    first.until(f"journalctl -u {ELECT} | grep 'reset the failure state'")
    third.until("raftctl status --check")


def test_doctor_identifies_a_failed_dependency_and_a_missing_link(three_hosts: Hosts):
    first, second, _ = three_hosts.values()
    enable(three_hosts)
    second.write(
        "/etc/systemd/system/db.service", "[Service]\nType=oneshot\nExecStart=/bin/false\n"
    )
    drop_in(second, "[Unit]\nRequires=db.service\nAfter=db.service\n")
    assert first.run("raftctl", "units", "move", "app", "node2", check=False).returncode == 1
    first.until("raftctl -o json doctor | grep 'its dependency db.service has failed'")

    for number, host in enumerate((first, second), 1):
        host.in_network("ip", "link", "add", "eth1", "type", "veth", "peer", "name", "cable")
        host.in_network("ip", "address", "add", f"198.51.100.{number}/24", "dev", "eth1")
        for link in ("eth1", "cable"):
            host.in_network("ip", "link", "set", link, "up")
        host.run("systemctl", "start", ADDRESS)
        host.until("raftctl units | grep '^raftd-address.* node1  *runs '")
    second.in_network("ip", "link", "set", "cable", "down")
    first.until("raftctl -o json doctor | grep 'cannot start: eth1 is down'")
    second.in_network("ip", "link", "set", "cable", "up")
    assert first.until("raftctl units move 198.51.100.10 node2").startswith("node2 runs raftd-add")
