"""Faults that would prevent the next start of a node or set are reported before it is stopped."""

import re

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.package.elected import ELECT, RUNS, drop_in, enable, install
from tests.hosts.package.hosts import tokens_in
from tests.hosts.package.pages import DOCS, section_of

SAVED = "/etc/raftd/elected/app.service.settings"


def reported(hosts, code, node):
    for host in hosts.values():
        host.until(f"raftctl doctor | grep '^[A-Z]* {code} {node}'", 60)


def refuses(host, command, why):
    before = host.show(f"raftd@{host.name}", "InvocationID")
    host.run("systemctl", "enable", "raftd-reboot.timer")
    result = host.run("raftctl", command, check=False)
    assert (result.returncode, why in result.stderr) == (6, True), result
    assert host.show(f"raftd@{host.name}", "InvocationID") == before


def test_a_node_that_would_not_come_back_is_not_stopped(three_hosts):
    first, second, _ = three_hosts.values()
    for damage, repair in (
        ("echo 'oops =' >>/etc/raftd/node2.toml", "sed -i /oops/d /etc/raftd/node2.toml"),
        ("chmod 600 /etc/raftd/node2.toml", "chmod 644 /etc/raftd/node2.toml"),
        ("chown root /var/lib/raftd/node2/hard-state", "chown -R raftd /var/lib/raftd/node2"),
    ):
        second.sh(damage)
        for command in ("restart", "reboot"):
            refuses(second, command, damage.rpartition("/")[2])
        reported(three_hosts, "next-start-fails", "node2")
        assert "blocks a reboot" not in first.sh("raftctl doctor || true")
        second.sh(repair)
        first.until("raftctl status --check")
    second.sh("systemctl disable raftd@node2; raftctl mute unit-not-enabled")
    first.until("raftctl status --check | grep 'OK.*1 muted'")
    refuses(second, "reboot", "systemctl enable raftd@node2")
    second.run("raftctl", "restart")


@pytest.mark.long
@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
def test_a_node_of_the_previous_release_that_would_not_come_back_is_not_stopped(old_hosts):
    host = old_hosts["node2"]
    host.sh("dpkg -i /shared/raftd.deb; chmod 600 /etc/raftd/node2.toml")
    refuses(host, "restart", "node2.toml")
    host.sh("chmod 644 /etc/raftd/node2.toml; systemctl disable raftd@node2")
    reported(old_hosts, "unit-not-enabled", "node2")
    host.until("! raftctl doctor | grep next-start-fails")
    refuses(host, "reboot", "systemctl enable raftd@node2")
    host.run("raftctl", "restart")


@pytest.mark.long
def test_a_firewall_that_spares_established_connections_is_reported(three_hosts):
    third = three_hosts["node3"]
    third.until("raftctl status --check")
    rule = "type filter hook input priority 0; tcp dport 7001 tcp flags == syn drop;"
    third.in_network("nft", f"table inet t {{ chain i {{ {rule} }}; }}")
    reported(three_hosts, "link-blocked", "node3")
    refuses(third, "restart", "cannot open a new connection")
    third.in_network("nft", "delete table inet t")
    third.until("raftctl status --check")


def test_a_typo_and_a_power_cut_do_not_stop_the_service(three_hosts):
    for host in three_hosts.values():
        host.sh("mkdir -p /etc/raftd/units; echo 'ttl = 6' >/etc/raftd/units/app.toml")
    enable(three_hosts)
    for node, host in three_hosts.items():
        assert host.until(f"stat -c '%U %a' {SAVED}") == "root 600"
        host.write("/etc/raftd/units/app.toml", "tttl = 6")
        three_hosts.power_off(node)
    for node in three_hosts:
        three_hosts.power_on(node)
    host.until(
        f"raftctl -o json doctor | grep 'service-setup.*tttl' && raftctl units | grep {RUNS}"
    )
    assert all(each.show(ELECT, "ActiveState") == "active" for each in three_hosts.values())
    host.sh(f"grep ttl {SAVED} && rm /etc/raftd/units/app.toml")
    host.until(f"! grep ttl {SAVED}")
    host.sh(f"raftctl drain && raftctl units remove app && test ! -e {SAVED}")


def test_the_runbook_rescues_the_keys_of_deleted_data_directories(hosts):
    hosts.form_cluster("--tokens")
    first = hosts["node1"]
    first.until("raftctl status --check && raftctl kv put before 1")
    for node, host in hosts.items():
        host.sh(f"rm -r /var/lib/raftd/{node}{'' if host is first else '/*'}")
    reported(hosts, "data-deleted", "node1")
    first.until("raftctl kv put after 2")
    refuses(first, "restart", "may have the last copy")
    runbook = section_of(DOCS / "troubleshooting/runbooks.md", "Data files were deleted")
    first.run("sh", "-ec", "HOME=/root\n" + re.search(r"(?s)```sh(.*?)```", runbook)[1])
    for node, host in hosts.items():
        host.sh(f"systemctl stop raftd@{node}; rm -rf /var/lib/raftd/{node}")
    said = first.sh("raftd restore /root/raftd-rescue && systemctl enable --now raftd@node1")
    for node, token in tokens_in(said).items():
        hosts[node].run("raftd", "join", text=token)
    host.until("raftctl doctor | grep restore-waiting")
    host.until("sleep 1; raftctl status --check", 180)
    assert [host.out("raftctl", "kv", "get", key) for key in ("before", "after")] == ["1", "2"]


@pytest.mark.long
def test_a_deleted_dependency_on_an_address_is_reported(three_hosts):
    add, first = "raftctl units add app --address 192.0.2.10/24", three_hosts["node1"]
    for host in three_hosts.values():
        install(host)
        host.sh(add)
    for step, check in (
        ("rm -r /etc/systemd/system/app.service.d", "doctor | grep 'raftd-units.conf was deleted'"),
        ("systemctl daemon-reload", "doctor | grep '192.0.2.10 has left the set'"),
        (add, "status --check"),
    ):
        for host in three_hosts.values():
            host.sh(step)
        first.until(f"raftctl -o json {check}")


@pytest.mark.long
def test_a_host_does_not_reboot_if_its_service_fails_on_the_standbys(three_hosts):
    enable(three_hosts)
    first, *standbys = three_hosts.values()
    for host in standbys:
        drop_in(host, "[Service]\nExecStartPre=/bin/false\n")
    first.until("systemctl enable raftd-reboot.timer && raftctl status --check")
    assert first.run("raftctl", "reboot", "--wait=12s", check=False).returncode == 6
    first.until("raftctl units | grep ' node1  runs '")
