"""`raftctl units add` and `raftctl units remove` on booted hosts."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.elected import APP, install, turns, wait_for_work
from tests.hosts.package.hosts import CLIENT
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.hosts.package.units_command import UNITS, files, owners, refused, units

ADDRESS = "raftd-address@192.0.2.10-24"
SCRIPT = """#!/bin/sh
### BEGIN INIT INFO
# Provides: old
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
case $1 in start) sleep 9999 & echo $! >/run/old.pid;; stop) kill $(cat /run/old.pid);; esac
"""


def everywhere(hosts, words):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda host: units(host, words), hosts.values()))


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_a_running_service_is_added_changed_and_removed(host):
    install(host)
    refused(host, "add app", 3)
    refused(host, "remove app", 3)
    host.sh("systemctl start raftd@node1; systemctl enable --now app")
    host.until("raftctl leader")
    started, before = host.show("app", "InvocationID"), files(host)
    for verb in ("add", "remove"):
        assert host.run("raftctl", "units", verb, "app", user="raftd", check=False).returncode == 7
    assert "Would disable  app.service" in host.sh("raftctl units add app --dry-run")
    assert files(host) == before
    assert "would stop" in refused(host, "add app --check-tcp 9")
    assert units(host, "add app")["hosts"] == [{"node": "node1", "state": "runs"}]
    assert not units(host, "add app")["changed"]
    said = host.sh("raftctl units add app --ttl 9s --check-command ': s3cret'")
    for expected in ("passes", "only 2.4 s to stop", "no standby", "quorum", "keeps its TTL of 15"):
        assert expected in said
    assert "would drop ttl, check." in refused(host, "add app --force")
    assert host.show("app", "InvocationID") == started
    assert units(host, "remove app")["deleted"] == ["/etc/raftd/units/app.toml"]
    assert not units(host, "remove app")["changed"]
    assert host.show("app", "ActiveState") == "inactive"
    assert host.show("app", "UnitFileState") == "disabled"
    assert "app.service" not in host.sh("raftctl kv range raftd/")
    assert "s3cret" not in said + host.whole_journal()


@pytest.mark.long
def test_addresses_are_added_concurrently_and_move_when_the_holder_removes_them(servers):
    first, before = servers["node1"], [files(host) for host in servers.values()]
    add = "add 192.0.2.10/24 --check-command 'test ! -e /run/sick'"
    assert all(each["check"]["passes"] for each in everywhere(servers, add))
    first.until("raftctl units | grep ' runs '")
    (holder,) = owners(servers, "192.0.2.10")
    assert holder not in units(servers[holder], "remove 192.0.2.10")["remaining"]
    assert len(set(owners(servers, "192.0.2.10")) - {holder}) == 1
    assert "already fails over" in refused(servers[holder], "add 192.0.2.10/25 --force")
    everywhere(servers, "remove 192.0.2.10/24")
    assert owners(servers, "192.0.2.10") == []

    for host in servers.values():
        host.sh("ip link property add dev host0 altname 'br-a+b%i.7'")
    everywhere(servers, "add 192.0.2.10/24 --interface 'br-a+b%i.7'")
    assert len(owners(servers, "192.0.2.10")) == 1
    everywhere(servers, "remove 192.0.2.10")
    for host in servers.values():
        units(host, "add --name web 192.0.2.10/24 '2001:DB8:0::10/64/br-a+b%i.7'")
    assert owners(servers, "2001:db8::10") == ["node1"]
    started = first.show(ADDRESS, "InvocationID")
    everywhere(servers, "add --replace --name web 192.0.2.10/24 192.0.2.11/24")
    assert (owners(servers, "2001:db8::10"), owners(servers, "192.0.2.11")) == ([], ["node1"])
    assert first.show(ADDRESS, "InvocationID") == started
    everywhere(servers, "remove web")

    first.sh("touch /run/primary")
    everywhere(servers, "add 192.0.2.10/24 --exclusive --check-command 'test -e /run/primary'")
    assert "would drop check." in refused(servers["node2"], "add 192.0.2.10/24 --ttl 3s")
    assert "no standby can take" in refused(first, "remove 192.0.2.10")
    assert owners(servers, "192.0.2.10") == ["node1"]
    for node in ("node3", "node2", "node1"):
        units(servers[node], "remove 192.0.2.10")
    assert [files(host) for host in servers.values()] == before
    first.until("raftctl status --check")


@pytest.mark.long
def test_a_used_address_is_refused_without_diverting_its_traffic(servers):
    first, second, _ = servers.values()
    servers.add_client()
    add = ("ip", "-n", servers.network, "address", "add", "2001:db8::99/64", "dev", "br0", "nodad")
    subprocess.run(add, check=True)
    assert "02:00:00:00:01:00" in refused(first, "add 2001:db8::99/64/host0")  # without a source
    for number, host in enumerate(servers.values(), 1):
        host.sh(f"ip address add 2001:db8::{number}/64 dev host0 nodad")
    for ip, length in ((CLIENT, 24), ("2001:db8::99", 64)):
        second.sh(f"ip neighbour replace {ip} dev host0 lladdr 02:00:00:00:00:42 nud stale")
        assert "02:00:00:00:01:00" in refused(first, f"add {ip}/{length}")
        assert "02:00:00:00:00:42" in second.sh(f"ip neighbour show {ip}")
        assert units(first, f"add {ip}/{length} --force --dry-run")["changed"]
    assert "member node3" in refused(first, "add 192.0.2.3/24 --force")
    assert "--interface eth1" in refused(first, "add 198.51.100.7/24")
    assert "no interface eth9" in refused(first, "add 192.0.2.10/24/eth9")
    first.sh("mkdir -p /etc/raftd/units; echo 'stop_time = 13' >/etc/raftd/units/postgresql.toml")
    assert "too little time" in refused(first, "add postgresql", 2)


@pytest.mark.long
def test_a_service_is_removed_only_where_that_is_safe(servers):
    first, second, third = servers.values()
    for host in servers.values():
        install(host)
    first.sh("systemctl enable --now app")
    by_hand = f"{UNITS}/app.service.d/ip.conf"
    third.sh(f"mkdir {UNITS}/app.service.d")
    third.write(by_hand, f"[Unit]\nBindsTo={ADDRESS}.service\nAfter={ADDRESS}.service\n")
    second.sh(f"touch {UNITS}/app.service.d")
    stopped = "! raftctl units add app --address 192.0.2.10/24 2>&1"
    assert "incomplete" in second.sh(f"{stopped}; rm {UNITS}/app.service.d")
    for host in servers.values():
        assert units(host, "add app --address 192.0.2.10/24")["node"] == "node1"
    assert owners(servers, "192.0.2.10") == ["node1"]
    for address in ("192.0.2.11", "192.0.2.10"):
        units(first, f"add app --replace --address {address}/24")
        assert owners(servers, address) == ["node1"]
    assert owners(servers, "192.0.2.11") == []
    first.until("raftctl status --check")

    assert "units move app.service node2" in refused(first, "remove app")
    assert "whole set" in refused(second, "remove 192.0.2.10")
    assert by_hand in refused(third, "remove app")
    second.sh("systemctl enable --now app")
    assert "starts at boot" in refused(second, "remove app")
    second.sh("systemctl disable app; raftctl units hold app")
    second.until("test -e /etc/raftd/elected/app.service.holder")  # `refused` compares the files.
    assert "maintenance mode" in refused(second, "remove app")
    assert "maintenance mode" in refused(first, "add app --replace")
    second.sh("raftctl units resume app")
    servers.cut("node3")
    refused(third, "remove app", 4)
    refused(third, "add app", 4)
    servers.heal("node3")
    second.until("raftctl units move app node2")
    wait_for_work(second)
    third.sh(f"rm {by_hand}")
    third.until("raftctl units")
    for host in (first, third, second):
        units(host, "remove app")
    assert (turns(servers), owners(servers, "192.0.2.10")) == (["node1", "node2"], [])
    first.until("raftctl status --check")


@pytest.mark.long
def test_wrappers_triggers_init_scripts_templates_and_linked_units_can_be_added(servers):
    first, second, _ = servers.values()
    instance = f"postgresql@{first.sh('ls /etc/postgresql')}-main"
    names = ("postgresql", "app", "old", "worker@a-b", "linked")
    running = " ".join((instance, *names, "app.socket", "app.timer"))
    wanted = "\n[Install]\nWantedBy=multi-user.target\n"
    for host in (first, second):
        host.sh("cd /etc/postgresql/*/main; echo \"listen_addresses='192.0.2.10'\" >conf.d/ip.conf")
        host.write("/etc/init.d/old", SCRIPT)
        host.write(f"{UNITS}/app.socket", f"[Socket]\nListenStream=/run/app.sock{wanted}")
        host.write(f"{UNITS}/app.timer", f"[Timer]\nOnCalendar=daily{wanted}")
        for path in (f"{UNITS}/app.service", f"{UNITS}/worker@.service", "/opt/linked.service"):
            host.write(path, APP)
        host.sh(
            "chmod +x /etc/init.d/old; update-rc.d old defaults;"
            " systemctl enable app.socket app.timer worker@a-b /opt/linked.service;"
            f" systemctl start app.socket; systemctl start {running}"
        )
    started = first.sh(f"systemctl show -P InvocationID {running}")
    assert "start.conf" in refused(first, f"add {instance}")
    database = "postgresql --address 192.0.2.10/24"
    assert "its data in /var/lib/postgresql/" in refused(first, f"add {database}")
    for host in (first, second):
        for words in (f"{database} --accept local-data", *names[1:]):
            assert units(host, f"add {words}")["disabled"]
            assert not units(host, f"add {words}")["changed"]
    assert first.sh(f"systemctl show -P InvocationID {running}") == started
    assert "active" not in second.sh(f"systemctl is-active {running} || true").split()
    first.until("raftctl status --check")
    second.write(f"{UNITS}/user.service", f"[Unit]\nWants=linked.service\n{APP}")
    units(second, "add user")
    assert "another set" in refused(second, "remove linked")
    units(second, "remove user")
    for name in names:
        first.sh(f"raftctl units move {name} node2; raftctl units remove {name}")
    assert set(second.sh(f"systemctl is-active {running}").split()) == {"active"}
    first.until("pg_isready -h 192.0.2.10")
    servers.power_off("node1")
    servers.power_on("node1")
    assert set(first.sh(f"systemctl is-active {running} || true").split()) == {"inactive"}
