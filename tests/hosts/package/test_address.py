"""raftd-address@.service under systemd: floating addresses on one host, and between hosts."""

from __future__ import annotations

import json
import os
import signal
import time
from ipaddress import ip_address

import pytest

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine

IPV4 = ("raftd-address@192.0.2.10-24", "192.0.2.10")
IPV6 = ("raftd-address@2001:db8::10-64", "2001:db8::10")
WEB = """
[Unit]
BindsTo={unit}.service
After={unit}.service
[Service]
Type=exec
ExecStart=/usr/bin/python3 -m http.server --bind {ip} 80
"""


def has(machine: Machine, ip: str) -> bool:
    return f" {ip}/" in machine.in_network("ip", "-oneline", "address")


def mac(machine: Machine) -> str:
    (link,) = json.loads(machine.in_network("ip", "-json", "link", "show", "host0"))
    return str(link["address"])


def believed_mac(machine: Machine, ip: str) -> str:
    """The MAC address of `ip` in the neighbour cache, which this does not change."""
    (entry,) = json.loads(machine.in_network("ip", "-json", "neighbour", "show", ip))
    return str(entry["lladdr"])


def test_neighbors_learn_the_new_mac_immediately_when_an_address_moves(hosts: Hosts) -> None:
    first, second, client = hosts.values()
    for number, machine in enumerate(hosts.values(), 1):
        own = f"2001:db8::{number}/64"
        machine.in_network("ip", "address", "add", own, "dev", "host0", "nodad")
    for unit, ip in (IPV4, IPV6):
        for machine in (first, second):
            machine.write("/run/systemd/system/web.service", WEB.format(unit=unit, ip=ip))
            machine.run("systemctl", "daemon-reload")
        first.run("systemctl", "start", "web")
        ask = f"import socket; socket.create_connection(('{ip}', 80), 5)"
        client.until(f'python3 -c "{ask}"')
        assert believed_mac(client, ip) == mac(first)

        first.run("systemctl", "stop", "web", unit)
        assert not has(first, ip)
        second.run("systemctl", "start", "web")
        assert believed_mac(client, ip) == mac(second)
        client.until(f'python3 -c "{ask}"')
        assert second.show("web", "ActiveState") == "active", "it could listen at once"
        second.run("systemctl", "stop", "web", unit)


@pytest.fixture
def host(host: Machine) -> Machine:
    """It has two networks, whose interfaces are connected to each other."""
    host.in_network("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1")
    for name, ip in (("eth0", "192.0.2.1/24"), ("eth1", "198.51.100.1/24")):
        host.in_network("ip", "address", "add", ip, "dev", name)
        host.in_network("ip", "link", "set", name, "up")
    host.in_network("ip", "address", "add", "2001:db8::1/64", "dev", "eth0", "nodad")
    return host


def test_an_address_is_assigned_only_while_its_unit_runs(host: Machine) -> None:
    for unit, ip in (IPV4, IPV6):
        host.run("systemctl", "start", unit)
        assert has(host, ip)
        length = ip_address(ip).max_prefixlen
        host.in_network("ip", "address", "delete", f"{ip}/{length}", "dev", "eth0")
        host.until(f"journalctl -u {unit} | grep 'was removed from eth0, and has been added again'")
        assert has(host, ip)
        kill = f"kill -KILL $(systemctl show {unit} -P MainPID)"
        host.sh(kill)
        host.until(f"test $(systemctl show {unit} -P NRestarts) = 1 && systemctl is-active {unit}")
        assert has(host, ip)
        host.run("systemctl", "stop", unit)
        assert not has(host, ip)
        assert "another host" not in host.journal("-u", unit)

        # Without a restart, one can see what systemd does after the process was killed.
        host.run("mkdir", "-p", f"/run/systemd/system/{unit}.service.d")
        host.write(f"/run/systemd/system/{unit}.service.d/once.conf", "[Service]\nRestart=no\n")
        host.run("systemctl", "daemon-reload")
        host.run("systemctl", "start", unit)
        host.sh(kill)
        host.until(f"systemctl is-failed {unit}")
        assert not has(host, ip)


def test_an_unusable_address_fails_with_the_reason_and_is_not_retried(
    host: Machine,
) -> None:
    for name, status, reason in (
        ("foo", 2, "raftd-address@foo: the name must be an address"),
        ("192.0.2.255-24", 2, "192.0.2.255 is the broadcast address"),
        ("192.0.2.1-24", 6, "192.0.2.1 is already configured on eth0"),
        ("203.0.113.1-24", 6, "append an interface to the service name"),
    ):
        unit = f"raftd-address@{name}"
        assert host.run("systemctl", "start", unit, check=False).returncode != 0
        assert reason in host.journal("-t", "raftd-address")
        shown = host.properties(unit, "NRestarts", "ExecMainStatus", "ActiveState")
        assert shown == {"NRestarts": "0", "ExecMainStatus": str(status), "ActiveState": "failed"}
    host.run("/usr/lib/raftd/address", "remove", "192.0.2.1/24")
    assert has(host, "192.0.2.1"), "it only removes what it has added"
    host.run("systemctl", "start", "raftd-address@203.0.113.1-24-eth1")
    assert "203.0.113.1/24" in host.in_network("ip", "address", "show", "eth1")


@pytest.mark.long
def test_the_address_of_a_member_is_not_elected(three_hosts: Hosts) -> None:
    node1, agent = three_hosts["node1"], "raftd-elect@raftd-address@192.0.2.3-24"
    assert node1.run("systemctl", "start", agent, check=False).returncode != 0
    assert "192.0.2.3 is the address of the member node3" in node1.journal("-u", agent)
    shown = node1.properties(agent, "ExecMainStatus", "ActiveState")
    assert shown == {"ExecMainStatus": "6", "ActiveState": "failed"}
    assert not has(node1, "192.0.2.3")


def test_an_address_is_removed_when_its_lease_expires_although_no_agent_runs(
    three_hosts: Hosts,
) -> None:
    (unit, ip), first, second = IPV4, three_hosts["node1"], three_hosts["node2"]
    agent = f"raftd-elect@{unit}"
    # systemd must not replace the frozen agent, because the next one would remove the address.
    first.sh(f"mkdir /run/systemd/system/{agent}.service.d")
    first.write(f"/run/systemd/system/{agent}.service.d/a.conf", "[Service]\nRestart=no\n")
    for machine in (first, second):
        machine.run("systemctl", "enable", "--now", agent)
        machine.until(f"systemctl show {agent} -P StatusText | grep -E '^running here|^node1 has'")
    first.sh(f"kill -STOP $(systemctl show {agent} -P MainPID)")
    three_hosts.cut("node1")
    second.until(f"systemctl is-active {unit}")
    assert not has(first, ip)
    assert f"removed {ip}: the agent did not confirm" in first.journal("-u", unit)

    three_hosts.heal("node1")
    first.until(f"systemctl is-failed {agent}")
    first.run("systemctl", "start", agent)
    first.until(f"systemctl show {agent} -P StatusText | grep '^node2 has'")
    second.run("systemctl", "stop", agent)
    first.until(f"systemctl show {agent} -P StatusText | grep '^running here'")
    assert has(first, ip)


@pytest.mark.long
def test_an_address_with_two_prefix_lengths_is_on_one_host(three_hosts: Hosts) -> None:
    (unit, ip), first, second = IPV4, three_hosts["node1"], three_hosts["node2"]
    first.run("systemctl", "start", f"raftd-elect@{unit}")
    first.until(f"systemctl is-active {unit}")
    second.run("systemctl", "start", f"raftd-elect@raftd-address@{ip}-25")
    second.until("raftctl doctor | grep 'which node1 has with another prefix length'")
    assert not has(second, ip)
    first.run("systemctl", "stop", f"raftd-elect@{unit}")
    second.until(f"systemctl is-active raftd-address@{ip}-25")


def start_with_a_short_lease(host: Machine) -> None:
    renew = (
        "while sleep 0.2; do echo 7 $(($(cut -d. -f1 /proc/uptime) + 4))000 4000 0 >new;"
        " mv new 192.0.2.10-24.deadline; done"
    )
    host.write("/run/renew", f"mkdir -p /run/raftd-elect; cd /run/raftd-elect; {renew}")
    host.run("systemd-run", "sh", "/run/renew")
    host.until("ls /run/raftd-elect/*.deadline")
    host.run("systemctl", "start", IPV4[0])


@pytest.mark.long
def test_a_frozen_process_is_replaced_before_the_kernel_removes_its_address(host: Machine) -> None:
    unit, ip = IPV4
    start_with_a_short_lease(host)
    host.sh(f"kill -STOP $(systemctl show {unit} -P MainPID)")
    assert float(host.show(unit, "WatchdogUSec").removesuffix("s")) < 9
    host.until(f"test $(systemctl show {unit} -P NRestarts) = 1 && systemctl is-active {unit}")
    assert has(host, ip)


@pytest.mark.long
def test_an_address_outlasts_a_stalled_systemd_with_a_full_queue(host: Machine) -> None:
    unit, ip = IPV4
    start_with_a_short_lease(host)
    pid = host.show(unit, "MainPID")
    send = "socket(AF_UNIX, SOCK_DGRAM).sendto(b'X=1', MSG_DONTWAIT, '/run/systemd/notify')"
    systemd = int(host.process_directory().name)
    os.kill(systemd, signal.SIGSTOP)
    try:
        filled = host.run("python3", "-c", f"from socket import *\nwhile 1: {send}", check=False)
        assert "BlockingIOError" in filled.stderr
        time.sleep(10)  # longer than the lifetime and the watchdog's timeout
        assert has(host, ip)
    finally:
        os.kill(systemd, signal.SIGCONT)
    assert host.properties(unit, "MainPID", "SubState") == {"MainPID": pid, "SubState": "running"}
