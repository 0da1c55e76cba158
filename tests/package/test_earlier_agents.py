"""Agents of raftd 0.2.0 and new ones, side by side on booted hosts.

RAFTD_EARLIER_PACKAGE must name the package of that release.
"""

import os
from pathlib import Path

import pytest

from tests.package import debian
from tests.package.hosts import Hosts
from tests.package.elected import ELECT, STUBBORN, enable, turns

EARLIER = os.environ.get("RAFTD_EARLIER_PACKAGE", "")
ADDRESS = "raftd-address@192.0.2.10-24.service"
UNITS = "/etc/systemd/system"

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not EARLIER, reason="RAFTD_EARLIER_PACKAGE names no package"),
]


@pytest.fixture
def old_hosts(system, shared, tmp_path):
    with (
        debian.installed(system, Path(EARLIER)) as tree,
        Hosts.boot(tree, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        yield hosts


def upgrade(host, node):
    """As docs/upgrade.md says."""
    host.sh(f"dpkg -i /shared/raftd.deb; systemctl restart raftd@{node}")
    host.sh(f"systemctl kill --signal=KILL {ELECT}")


def wait_for_reports(host, *phases):
    """Only new agents write them."""
    reported = "raftctl kv range raftd/agents/ | grep -oE 'running|waiting' | sort | xargs"
    host.until(f"test \"$({reported})\" = '{' '.join(phases)}'")


def wait_for_holder(hosts, node):
    hosts[node].until(f"systemctl is-active app && systemctl is-active {ADDRESS}")
    others = [host for name, host in hosts.items() if name != node]
    assert not any("192.0.2.10/" in each.in_network("ip", "address") for each in others)


def fail_over(hosts, holder, following):
    """The service ignores SIGTERM, so it runs for as long as its agent allows."""
    (third,) = set(hosts) - {holder, following}
    hosts[third].sh(f"systemctl restart {ELECT}")
    hosts[third].until(f"systemctl show {ELECT} -P StatusText | grep '^{holder} runs'")
    hosts.cut(holder)
    wait_for_holder(hosts, following)
    hosts.heal(holder)
    hosts[holder].until(f"systemctl show {ELECT} -P StatusText | grep '^{following} runs'")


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
    hosts["node1"].sh("sleep 16")  # longer than the lease that it has taken over
    assert [hosts["node1"].show(each, "InvocationID") for each in ("app", ADDRESS)] == runs
    fail_over(hosts, "node1", "node3")
    assert turns(hosts) == ["node1", "node2", "node1", "node3"]
