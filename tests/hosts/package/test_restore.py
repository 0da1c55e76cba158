"""The manual's restore and then its disaster recovery, each while a service is held."""

from __future__ import annotations

import json
import time

import pytest

from tests.hosts.package.elected import APP, install_local_database
from tests.hosts.package.hosts import tokens_in
from tests.hosts.package.services import holder, never_twice
from tests.hosts.package.units_command import units

pytestmark = pytest.mark.long


def stop_held_services(host):
    def states(unit):
        shown = host.run("raftctl", "-o", "json", "units", "show", unit, check=False).stdout
        return {each["unit"]: each["state"] for each in json.loads(shown)["set"]}

    (file,) = (each for each in host.sh("ls /etc/raftd/elected").split() if each.endswith(".hold"))
    unit = file.removesuffix(".hold")
    assert [*states(unit).values()] == ["active", "active"]
    host.run("systemctl", "stop", *states(unit))
    assert "active" not in states(unit).values()
    assert "192.0.2.10" not in host.in_network("ip", "address")


def set_aside(hosts, *nodes):
    for node in nodes:
        hosts[node].sh(f"systemctl stop raftd@{node}; mv /var/lib/raftd/{node} $(mktemp -d)")


def start_cluster(hosts, printed):
    hosts["node1"].sh("systemctl start raftd@node1")
    for node, token in tokens_in(printed).items():
        hosts[node].run("raftd", "join", text=token)
    hosts["node2"].until("raftctl status | grep '^Restore .* wait for another'")


def test_a_held_service_returns_on_one_host_with_correct_dates(hosts):
    hosts.form_cluster("--tokens")
    first, second, third = hosts.values()
    for host in (second, first):
        host.write("/etc/systemd/system/app.service", APP)
        units(host, "add app --address 192.0.2.10/24")
    with never_twice(hosts, "app", "raftd-address"):
        first.sh("raftctl snapshot save /root/backup; raftctl units hold app")
        stop_held_services(second)
        set_aside(hosts, *hosts)
        start_cluster(hosts, first.sh("raftd restore /root/backup"))
        third.write("/etc/systemd/system/app.service", APP)
        added = units(third, "add app --address 192.0.2.10/24")
        assert "wait after the restore" in str(added["warnings"])
        holder(hosts, "app")
        first.until("raftctl status --check")

        first.sh("raftctl units move app node1; raftctl units hold app")
        set_aside(hosts, "node2", "node3")
        stop_held_services(first)
        for host in (third, second, first):
            host.sh("systemctl stop raftd-elect@app")
        first.sh("systemctl stop raftd@node1")
        recover = ("raftd", "recover", "/var/lib/raftd/node1")
        plan = first.run(*recover, check=False).stderr.split()[-1]
        start_cluster(hosts, first.out(*recover, "--yes", plan))
        first.until("sleep 1; raftctl -o json status | grep -E 'restore_wait_ms\": ?0'", 120)
        assert not any(host.has_processes("app.service") for host in hosts.values())
        for host in (first, second, third):
            host.sh("systemctl start raftd-elect@app")
            assert holder(hosts, "app") == "node1"
        first.until("raftctl status --check")
    events = map(json.loads, third.sh("raftctl -o json events").splitlines())
    dates_ms = [units(third, "")["since_ms"], *(each["time_ms"] for each in events)]
    assert max(dates_ms) <= time.time() * 1000


@pytest.mark.long
def test_a_host_that_was_recovered_in_a_partition_waits_for_the_old_cluster(hosts):
    hosts.form_cluster("--tokens")
    first, second, third = hosts.values()
    for host in hosts.values():
        host.write("/etc/systemd/system/app.service", APP)
        units(host, "add app")
    recover = ("raftd", "recover", "/var/lib/raftd/node3")
    with never_twice(hosts, "app"):
        third.sh("systemctl stop raftd@node3")
        assert "still responds (node1 at" in third.run(*recover, check=False).stderr
        hosts.cut("node3")
        plan = third.run(*recover, check=False).stderr.split()[-1]
        third.run(*recover, "--yes", plan)
        third.sh("systemctl start raftd@node3")
        hosts.heal("node3")
        third.until("raftctl doctor | grep 'systemctl disable --now raftd@node1'")
        third.run("sleep", "90")
        assert [host.has_processes("app.service") for host in (first, third)] == [True, False]
        first.sh("systemctl disable --now raftd@node1")
        third.until("systemctl is-active app", 150)
        assert not second.has_processes("app.service")


def test_local_data_stays_protected_after_a_restore_of_an_older_backup(hosts):
    hosts.form_cluster("--tokens")
    first, second, _ = hosts.values()
    first.sh("raftctl snapshot save /root/backup")
    for host in (second, first):
        install_local_database(host, "shop")
        units(host, "add shop --accept no-failover")
        host.until("grep /var/lib/shop /etc/raftd/elected/shop.service.record")
    for host in (first, second):
        host.sh("systemctl stop raftd-elect@shop")
    set_aside(hosts, *hosts)
    start_cluster(hosts, first.sh("raftd restore /root/backup"))
    first.sh("systemctl start raftd-elect@shop")
    first.until("raftctl units | grep 'unknown which host has its current data'", 150)
    second.sh("systemctl start raftd-elect@shop; raftctl units record shop --data-on node2")
    second.until("systemctl is-active shop")
    assert not first.has_processes("shop.service")
