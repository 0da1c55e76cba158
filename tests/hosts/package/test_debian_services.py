"""Debian's own services, as they are packaged, under raftd-elect@: never on two hosts."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.services import SERVICES, UNITS, holder, never_twice

pytestmark = pytest.mark.long
AGENTS = " ".join(f"raftd-elect@{each}" for each in SERVICES)
ADDRESS = "raftd-address@192.0.2.10-24.service"
HAPROXY = r"printf '\nfrontend test\n bind :8080\n monitor-uri /\n' >>/etc/haproxy/haproxy.cfg"
PREPARE = rf"""
systemctl disable --now {UNITS}
systemctl stop 'postgresql@*' 'postfix@*'
{HAPROXY}
mkdir -p /etc/systemd/system/nginx.service.d /etc/raftd/units
printf '[Unit]\nBindsTo={ADDRESS}\nAfter={ADDRESS}\n' >/etc/systemd/system/nginx.service.d/ip.conf
printf '[check]\nhttp = "http://localhost/"\ntimeout = "4s"\n' >/etc/raftd/units/nginx.toml
echo '@reboot root sleep infinity' >/etc/cron.d/outlives-cron
rm -f /run/crond.reboot
systemctl daemon-reload
"""
ARCHIVES = (
    "nginx*.deb haproxy_* postgresql-[0-9]* postgresql-common_* redis-server_* postfix_* cron_*"
)


@pytest.fixture
def hosts(with_services, shared, tmp_path):
    with Hosts.boot(with_services, shared, tmp_path) as hosts:
        yield hosts


def everywhere(hosts, script):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.sh(script), hosts.values()))


def test_no_service_runs_twice_during_a_crash_move_partition_or_reinstallation(three_hosts):
    hosts, first = three_hosts, three_hosts["node1"]
    everywhere(hosts, PREPARE)
    with never_twice(hosts, *SERVICES, "raftd-address"):
        for host in hosts.values():
            host.sh(f"systemctl enable --now {AGENTS}")
        assert {holder(hosts, unit) for unit in SERVICES} == {"node1"}
        for unit in ("postgresql", "redis-server"):  # Each host has its own empty database.
            first.until(f"raftctl units record {unit} --accept local-data")
        first.until("pgrep -fx 'sleep infinity'")
        hosts["node2"].sh(f"systemctl restart {UNITS}")

        for unit, (process, _) in SERVICES.items():  # systemd restarts some where they are
            first.sh(f"kill -KILL $(pgrep -ox {process})")
            moves = first.show(unit, "Restart") == "no"
            holder(hosts, unit, other_than="node1" if moves else "none")

        for unit in SERVICES:
            first.run("raftctl", "units", "move", unit, "node3")
            assert holder(hosts, unit) == "node3"
        assert first.run("pgrep", "-fx", "sleep infinity", check=False).stdout == ""

        hosts.cut("node3")
        for unit in SERVICES:
            holder(hosts, unit, other_than="node3")
        assert "192.0.2.10" not in hosts["node3"].sh("ip address")
        hosts.heal("node3")

        for host in hosts.values():
            host.sh(f"cd /var/cache/apt/archives; dpkg -i {ARCHIVES}")
            host.sh("dpkg -i /shared/raftd.deb")
        for unit in SERVICES:
            holder(hosts, unit)

        frozen = holder(hosts, "nginx")
        hosts[frozen].run("systemctl", "kill", "--signal=STOP", "nginx")
        holder(hosts, "nginx", other_than=frozen)
    shown = json.loads(first.out("raftctl", "-o", "json", "units", "show", "nginx"))
    assert shown["last_move"]["reason"] == "has failed (check: no answer in 4 s)"


def test_haproxy_runs_everywhere_and_the_address_follows_its_check(three_hosts):
    hosts = three_hosts
    check = rf"printf '[check]\ntcp = 8080\n' >/etc/raftd/units/{ADDRESS}.toml"
    everywhere(hosts, f"{HAPROXY}; systemctl restart haproxy; mkdir -p /etc/raftd/units; {check}")
    hosts["node2"].sh("systemctl stop haproxy")
    with never_twice(hosts, "raftd-address"):
        for host in hosts.values():
            host.sh(f"systemctl enable --now raftd-elect@{ADDRESS}")
            assert holder(hosts, ADDRESS) == "node1"
        hosts["node1"].sh("systemctl stop haproxy")
        assert holder(hosts, ADDRESS, other_than="node1") == "node3"
        hosts["node2"].until("curl -sf -m 1 http://192.0.2.10:8080/")

    # One cluster of PostgreSQL can be elected by following the advice.
    host = hosts["node1"]
    unit = f"postgresql@{host.sh('ls /etc/postgresql')}-main"
    assert host.run("systemctl", "start", f"raftd-elect@{unit}", check=False).returncode != 0
    advice = host.run("raftctl", "units", "show", unit, check=False).stderr
    host.sh("; ".join(advice.split("`")[1::2]))
    host.until("pg_isready")
