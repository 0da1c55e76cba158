"""`raftctl units prefer`, on three hosts that reboot."""

from __future__ import annotations

import pytest

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine
from tests.hosts.package.reboots import prepare, whose_turn

pytestmark = pytest.mark.long
HOMES = {"one": "node1", "two": "node2", "three": "node3", "four": "node3"}
ONLY_BY_HAND = """
mkdir -p /etc/systemd/system/raftd-reboot.service.d; cd /etc/systemd/system/raftd-reboot.service.d
printf '[Service]\\nEnvironment=WINDOW=never\\n' >window.conf
"""


def install(host: Machine) -> None:
    for unit in HOMES:
        host.write(f"/etc/systemd/system/{unit}.service", "[Service]\nExecStart=sleep infinity\n")
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", *(f"raftd-elect@{unit}" for unit in HOMES))


def wait_until_all_are_at_home(hosts: Hosts) -> None:
    for unit, node in HOMES.items():
        hosts[node].until(f"raftctl units | grep -E '^{unit}.service +{node} +runs '")
        hosts[node].run("systemctl", "is-active", unit)


def test_services_fail_back_to_their_preferred_hosts_after_a_rolling_reboot(
    three_hosts: Hosts,
) -> None:
    first = three_hosts["node1"]
    for host in three_hosts.values():
        install(host)
    for unit, node in HOMES.items():
        first.run("raftctl", "units", "prefer", unit, node, "--return-after", "3s")
    wait_until_all_are_at_home(three_hosts)
    for host in three_hosts.values():
        host.sh(ONLY_BY_HAND)
        prepare(host)
    for host in three_hosts.values():
        host.run("systemd-run", "raftctl", "reboot")
    waiting = set(three_hosts)
    while waiting:
        waiting.remove(node := whose_turn(three_hosts, waiting))
        three_hosts[node].wait_for_reboot()
        three_hosts[node].run("rm", "/var/broken")
    whose_turn(three_hosts, {None})
    wait_until_all_are_at_home(three_hosts)
    for unit in (unit for unit, home in HOMES.items() if home == node):  # a drain may bring others
        assert "has returned to a preferred host" in first.out("raftctl", "explain", unit)
    first.until("raftctl status --check")
    print(first.out("raftctl", "units"))
