"""Follows the manual's steps for an offline upgrade from a release before the previous one."""

import pytest

from tests.compatibility.upgrade.history import V0_5_0
from tests.hosts.package.elected import RUNS, install, moves_from, turns, wait_for_work
from tests.hosts.package.pages import DOCS, section_of
from tests.hosts.package.units_command import units

pytestmark = pytest.mark.long

ADDRESS = "raftd-address@192.0.2.10-24"
STOP_AGENTS = "systemctl stop 'raftd-elect@*.service'"
STOP_NODES = "systemctl stop 'raftd@*.service'"


@pytest.mark.parametrize("old_hosts", [V0_5_0], indirect=True)
def test_the_keys_and_a_service_with_an_address_return_after_the_reboots(old_hosts):
    hosts, first = old_hosts, old_hosts["node1"]
    for host in hosts.values():
        install(host)
        units(host, "add app --address 192.0.2.10/24")
    wait_for_work(first)
    first.until("raftctl kv put kept 1")

    steps = section_of(DOCS / "operations/upgrade-from-old-releases.md", "Upgrade offline")
    for command in (STOP_AGENTS, STOP_NODES):
        assert f"`{command}`" in steps
        for host in reversed([*hosts.values()]):
            host.sh(command)
    for host in hosts.values():
        assert "will fail" not in host.sh("dpkg -i /shared/raftd.deb")
    for host in hosts.values():
        host.run("systemctl", "reboot", check=False)  # The shutdown may end the command.
    for host in hosts.values():
        host.wait_for_reboot()

    first.until("raftctl status --check", 90)
    assert first.until("raftctl kv get kept") == "1"
    holder = first.until(f"raftctl units | grep {RUNS}").split()[1]
    hosts[holder].until(f"systemctl is-active {ADDRESS}")
    wait_for_work(hosts[holder])
    hosts[holder].sh("systemctl stop raftd-elect@app")
    following = moves_from(holder, first)
    wait_for_work(hosts[following])
    assert turns(hosts)[-2:] == [holder, following]
