"""The findings service-local-data and address-unreachable on booted hosts."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import contextmanager

import pytest

from tests.hosts.package import debian
from tests.hosts.package.containers import follow_recipe, tree_with_engines
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.hosts.package.units_command import UNITS, refused, units

IPV4, IPV6 = "192.0.2.10", "2001:db8::10"
DATA = {
    "mariadb": ["/var/lib/mysql"],
    "redis-server": ["/var/lib/redis"],
    "nginx": [],
    "haproxy": [],
}
DATABASE = """[Service]
DynamicUser=yes
StateDirectory=db
ExecStart=sh -c 'exec 3<>/var/lib/db/rows; echo row >&3; exec sleep infinity'
"""
OK = "raftctl status --check"
QUIET_S = 50
"""Longer than a fault needs to be reported."""
needs_nft = pytest.mark.skipif(not shutil.which("nft"), reason="needs nft")


def drop(host, *matches, family="inet"):
    """Drop incoming packets, in addition to those that are dropped already."""
    rules = "".join(f"{each} drop; " for each in matches)
    chain = f"chain input {{ type filter hook input priority 0; {rules}}}"
    host.in_network("nft", f"table {family} filter {{ {chain}; }}")


def elect_addresses(hosts):
    for node, host in hosts.items():
        host.in_network(*f"ip address add 2001:db8::{node[-1]}/64 dev host0 nodad".split())
        units(host, f"add {IPV4}/24 {IPV6}/64 --name web --ttl 8s")


def wait_for_both(host):
    host.until(f"raftctl doctor | grep 'at 192.0.2.1, but not at {IPV4};.* but not at {IPV6}'")


@contextmanager
def no_alarm(host):
    """Assert that no standby reports an address, even for a moment."""
    host.sh("systemd-run -u watch raftctl kv watch raftd/agents/ -- sh -c 'cat >>/run/reports'")
    yield
    host.sh("systemctl is-active watch; systemctl stop watch")
    assert '"unreachable": ["' not in host.sh("cat /run/reports")


@needs_nft
@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_a_local_database_and_filtered_addresses_are_reported(three_hosts):
    first, second, third = three_hosts.values()
    drop(first, f"arp daddr ip {IPV4}", family="arp")
    drop(first, f"ip daddr {IPV4}", f"ip6 daddr {IPV6}")
    elect_addresses(three_hosts)
    for host in (first, second):
        host.write(f"{UNITS}/db.service", DATABASE)
    first.sh("systemctl start db")
    first.until("test -s /var/lib/db/rows")
    assert "/var/lib/private/db " in refused(first, "add db")
    assert "/var/lib/private/db " in first.sh("raftctl units add db --accept no-failover")
    assert "/var/lib/private/db" in first.sh("raftctl kv range raftd/agents/ -o json")
    assert "/var/lib/private/db " in second.sh("raftctl units add db")
    third.until("raftctl doctor | grep '/var/lib/private/db is on a local disk of node1'")
    for host in (second, first):
        units(host, "remove db")
    wait_for_both(third)
    units(third, "move web.target node2")
    assert "address-unreachable" not in third.sh("raftctl doctor || true")
    third.until(OK)


@needs_nft
@pytest.mark.long
def test_a_filter_is_reported_only_if_no_probe_reaches_the_address(three_hosts):
    first, _, third = three_hosts.values()
    listen = "import socket as s; s.create_server(('', 80), family=10, dualstack_ipv6=1).accept()"
    first.run("systemd-run", "-u", "server", "python3", "-c", listen)
    pings = ("icmp type echo-request", "icmpv6 type echo-request")
    addresses = (f"ip daddr {IPV4}", f"ip6 daddr {IPV6}")
    with no_alarm(third):
        drop(first, *map(" ".join, zip(addresses, pings, strict=True)))
        elect_addresses(three_hosts)
        time.sleep(QUIET_S)
        assert first.show("server", "ActiveState") == "active", "it has seen no connection"
        drop(first, *pings, "tcp dport 80")
        time.sleep(QUIET_S)
    drop(first, f"arp daddr ip {IPV4}", family="arp")
    drop(first, "ip6 daddr ff02::1:ff00:10")
    wait_for_both(third)
    first.in_network("nft", "flush ruleset")
    third.until(OK)
    drop(first, *addresses)
    wait_for_both(third)


@pytest.mark.long
def test_moves_maintenance_and_other_networks_cause_no_alarm(three_hosts):
    first, _, third = three_hosts.values()
    with no_alarm(third):
        elect_addresses(three_hosts)
        for node, host in three_hosts.items():
            host.in_network(
                "sh",
                "-ec",
                f"ip address add 10.0.{node[-1]}.1/24 dev host0; ip route add default dev host0",
            )
            units(host, "add 10.0.1.10/24/host0 --ttl 8s")
        for turn in range(1, 13):
            units(third, f"move web.target node{turn % 3 + 1}")
            time.sleep(turn % 6)
        third.until(OK)
        first.sh("raftctl units hold web.target; systemctl stop web.target 'raftd-address@*2*'")
        time.sleep(QUIET_S)
        units(first, "resume web.target")
        third.until(OK)
    assert f'"{IPV6} 2001:db8::3"' in third.sh("cat /run/reports")


@pytest.mark.long
def test_only_the_databases_among_debians_services_have_local_data(system, shared, tmp_path):
    packages = ("postgresql", "mariadb-server", "redis-server", "nginx-light", "haproxy")
    tree = debian.system(system.name.partition("-")[0], *packages)
    with (
        debian.installed(tree, shared / "raftd.deb") as copy,
        Hosts.boot(copy, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        first, second, third = hosts.values()
        postgresql = [first.sh("echo /var/lib/postgresql/*/main")]
        for unit, paths in (DATA | {"postgresql": postgresql}).items():
            third.sh(f"systemctl start {unit}")
            if paths:
                assert f"its data in {paths[0]} " in refused(third, f"add {unit}")
            add = f"add {unit} --accept no-failover" if paths else f"add {unit}"
            assert units(third, f"{add} --dry-run")["local_data"] == paths
            for host in (first, second):
                host.sh(f"systemctl stop {unit}")
                assert units(host, add)["local_data"] == paths
        findings = json.loads(third.sh("raftctl -o json status || true"))["findings"]
        subjects = {each["subject"] for each in findings if each["code"] == "service-local-data"}
        assert subjects == {"mariadb.service", "postgresql.service", "redis-server.service"}


@pytest.mark.long
@pytest.mark.parametrize("heading", ["Docker", "Docker Compose", "Podman"])
def test_a_container_has_local_data_only_in_a_volume(system, shared, tmp_path, heading):
    with (
        debian.installed(tree_with_engines(system), shared / "raftd.deb") as tree,
        Hosts.boot(tree, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        follow_recipe(hosts, heading)
        first, unit = hosts["node1"], "shop" if "Compose" in heading else "web"
        assert units(first, f"add {unit}")["local_data"] == []
        first.until(OK)
        if unit == "web":
            script = "exec 3<>/data/rows 4<>/rows; echo >&3; echo >&4; exec /busybox sleep 999"
            command = f"-v db:/data --entrypoint /busybox localhost/work sh -c '{script}'"
            path = f"{UNITS}/web.service"
            first.write(path, first.out("cat", path).replace("localhost/work", command))
            first.sh("systemctl daemon-reload; systemctl restart web")
            first.until("raftctl doctor | grep 'data in /var/lib/[a-z/]*/volumes/db/_data is on'")
