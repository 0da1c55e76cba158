"""Routine automation moves no service: needrestart, and deployment tools that enable units."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from tests.hosts.package import debian
from tests.hosts.package.elected import ELECT, enable, install
from tests.hosts.package.findings import findings
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT

ADDRESS = "raftd-address@192.0.2.10-24.service"
NEEDRESTART = """
library=$(realpath /lib/*/libc.so.6)
cp -p $library $library.new
mv $library.new $library
needrestart -l -r a 2>&1
"""


@pytest.fixture
def with_needrestart(system, shared, tmp_path):
    """node1 runs app.service with an address."""
    tree = debian.system(system.name.partition("-")[0], "needrestart")
    with (
        debian.installed(tree, shared / "raftd.deb") as copy,
        Hosts.boot(copy, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        for host in hosts.values():
            host.sh("mkdir /etc/systemd/system/app.service.d")
            binding = f"[Unit]\nBindsTo={ADDRESS}\nAfter={ADDRESS}\n"
            host.write("/etc/systemd/system/app.service.d/address.conf", binding)
        enable(hosts)
        yield hosts


def wait_until_outdated(host, units):
    """Wait until needrestart lists only these units of raftd. A reload takes a moment."""
    listed = "needrestart -l -b | sed -n 's/^NEEDRESTART-SVC: raftd/raftd/p'"
    host.until(f'test "$({listed})" = "{units}"')


def places(host):
    return host.until("raftctl kv range raftd/units/ --keys-only").split()


def absence(host, node):
    """Return when the node last began to stop and was up again. All hosts have one clock."""
    names = ("ActiveExitTimestamp", "ActiveEnterTimestamp")
    shown = [host.sh(f"systemctl show --timestamp=us+utc -P {each} raftd@{node}") for each in names]
    return [each.partition(" ")[2] for each in shown]


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_needrestart_moves_no_service_on_one_host_or_on_all_at_once(with_needrestart):
    hosts = with_needrestart
    first, second, third = hosts.values()
    queue, address = places(first), first.show(ADDRESS, "InvocationID")
    agents = [host.show(ELECT, "InvocationID") for host in hosts.values()]

    assert f"{ADDRESS} still uses old libraries" in first.sh(NEEDRESTART)
    wait_until_outdated(first, ADDRESS)

    before = [host.show(f"raftd@{node}", "InvocationID") for node, host in hosts.items()]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.sh(NEEDRESTART), hosts.values()))
    after = [host.show(f"raftd@{node}", "InvocationID") for node, host in hosts.items()]
    assert set(before).isdisjoint(after)
    absences = sorted(absence(host, node) for node, host in hosts.items())
    assert all(earlier[1] < later[0] for earlier, later in pairwise(absences)), absences
    for host in hosts.values():
        wait_until_outdated(host, ADDRESS if host is first else "")

    first.until("systemctl is-active app && grep -q ' 192.0.2.10$' /proc/net/fib_trie")
    assert (places(first), first.show(ADDRESS, "InvocationID")) == (queue, address)
    assert [host.show(ELECT, "InvocationID") for host in hosts.values()] == agents
    assert [host.sh("cat /var/lib/app || true") for host in (second, third)] == ["", ""]

    # The advice of the finding replaces the address process, and that ends the finding.
    pending = findings(second)["restart-pending", "node1"]
    assert ADDRESS in pending["cause"]
    first.until("raftctl status | grep 'any one node'")
    first.sh(pending["command"])
    assert ("restart-pending", "node1") not in findings(second)

    # A node that the cluster needs is reported instead of restarted.
    third.sh("systemctl stop raftd@node3")
    assert "the cluster cannot write without node1" in first.sh(NEEDRESTART)
    assert first.show("raftd@node1", "InvocationID") == after[0]
    third.sh("systemctl start raftd@node3")
    first.until("raftctl status | grep 'any one node'")
    assert first.sh(findings(second)["restart-pending", "node1"]["command"]).endswith(
        "and is healthy"
    )
    assert ("restart-pending", "node1") not in findings(second)


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_a_service_that_is_enabled_again_is_reported_and_keeps_failing_over(three_hosts):
    enable(three_hosts)
    first, second, third = three_hosts.values()
    for node, host in three_hosts.items():
        host.sh("systemctl enable --now app")
        third.until(f"raftctl doctor -o json | grep '{node}: app.service is enabled'")
    assert (
        "`systemctl disable app.service`"
        in findings(first)["service-setup", "app.service"]["cause"]
    )

    third.sh(f"systemctl stop {ELECT}")
    three_hosts.power_off("node3")
    three_hosts.power_on("node3")
    third.until(f"systemctl show {ELECT} -P StatusText | grep '^node1 has'")
    assert third.sh("cat /var/lib/app || true") == ""
    for host in (second, first):
        host.sh(f"systemctl restart {ELECT}")
    first.until("raftctl units | grep -E 'node[23]  runs'")
    first.until("raftctl events | grep 'app.service was down from'")

    for host in three_hosts.values():
        host.sh("systemctl disable app")
    first.until("! raftctl doctor | grep service-setup")


def test_a_failed_agent_is_reported_until_it_is_repaired_or_disabled(host):
    install(host)
    host.sh("systemctl start raftd@node1; mkdir -p /etc/raftd/units")
    host.write("/etc/raftd/units/app.toml", "ttl = 'soon'\n")
    missing = r"raftd-elect@no\x2dsuch"
    for agent in (ELECT, missing):
        host.run("systemctl", "enable", "--now", agent, check=False)
    host.until("raftctl units | grep -c 'no agent' | grep -x 2")
    found = findings(host)
    assert "/etc/raftd/units/app.toml" in found["agent-failed", "app.service"]["cause"]
    assert "such.service on this host" in found["agent-failed", r"no\x2dsuch.service"]["cause"]
    assert "app.service: the agent has failed on node1: " in host.out("raftctl", "units")

    host.run("systemctl", "disable", missing)
    host.sh(f"rm /etc/raftd/units/app.toml; systemctl start {ELECT}")
    assert [each for each in findings(host) if each[0] == "agent-failed"] == []
