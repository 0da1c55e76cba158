"""The preflight command on booted hosts."""

import pytest

from tests.hosts.package.elected import install, turns, wait_for_work
from tests.hosts.package.findings import findings
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.services import UNITS, holder
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.hosts.package.units_command import units

IP = "192.0.2.10"
COMMAND = "echo token=s3cret; test ! -e /run/broken"
CONFIGURATION_TESTS = {
    "nginx": ("nginx -t", "/etc/nginx/nginx.conf"),
    "haproxy": ("haproxy -c -f /etc/haproxy/haproxy.cfg", "/etc/haproxy/haproxy.cfg"),
}


def refusal(host, command):
    done = host.run("sh", "-c", command, check=False)
    assert done.returncode == 6, done
    return done.stderr


def wait_for_result(host, unit, node, result):
    host.until(f"raftctl units show {unit} | grep '{node}: waits, preflight {result}'")


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_failing_standbys_block_planned_work_but_no_failover(three_hosts):
    first, second, third = three_hosts.values()
    third.sh("touch /run/broken")
    for host in three_hosts.values():
        install(host)
        added = units(host, f"add app --preflight '{COMMAND}'")
        assert added["preflight"]["passes"] == (host is not third)
    assert "the preflight command fails on this host" in str(added["warnings"])
    wait_for_result(first, "app", "node2", "passes")
    wait_for_result(first, "app", "node3", "fails")
    finding = findings(first)["preflight-failed", "app.service"]
    assert (finding["host"], finding["blocks_reboot"]) == ("node3", False)
    assert "preflight command failed: status 1: token=***" in third.sh(finding["command"])

    second.sh("touch /run/broken; systemctl reload raftd-elect@app")
    wait_for_result(first, "app", "node2", "fails")
    first.sh("systemctl enable raftd-reboot.timer")
    assert "fails on every standby" in refusal(first, "raftctl reboot")
    for host in (first, second):
        assert "no suitable standby" in refusal(host, "raftctl drain --strict node1")
    assert "drained" not in first.sh("raftctl status")
    everything = first.sh("raftctl kv range raftd/; raftctl units; ! raftctl doctor")
    assert "s3cret" not in everything + third.sh("journalctl -t raftd-elect")

    wait_for_work(first)
    first.sh("systemctl stop app")
    second.until("systemctl is-active app")
    wait_for_work(second)
    assert "may fail to start on node3" in first.sh("raftctl units move app node3 2>&1")
    wait_for_work(third)
    assert turns(three_hosts) == ["node1", "node2", "node3"]

    for host in three_hosts.values():
        assert units(host, "set app --no-preflight")["dropped"] == ["preflight"]
    first.sh("raftctl units reset-failed app")
    first.until("raftctl status --check")


@pytest.mark.long
def test_a_drain_avoids_a_failing_standby_even_if_that_is_preferred(three_hosts):
    first, second, third = three_hosts.values()
    second.sh("touch /run/broken")
    for host in three_hosts.values():
        install(host)
        units(host, f"add app --preflight '{COMMAND}'")
    first.sh("raftctl units prefer app node1 node2")
    wait_for_result(first, "app", "node2", "fails")
    assert "app.service runs on node3" in first.sh("raftctl drain --strict")
    wait_for_work(third)
    assert turns(three_hosts) == ["node1", "node3"]


@pytest.fixture
def web_servers(with_services, shared, tmp_path):
    with Hosts.boot(with_services, shared, tmp_path) as hosts:
        hosts.form_cluster("--trust-network")
        for host in hosts.values():
            host.sh(f"systemctl disable --now {UNITS}; systemctl stop 'postgresql@*' 'postfix@*'")
        yield hosts


@pytest.mark.long
def test_an_invalid_file_on_a_standby_is_reported_until_it_is_repaired(web_servers):
    first, _, third = web_servers.values()
    for host in web_servers.values():
        frontend = r"\nfrontend test\n bind :8080\n monitor-uri /\n"
        host.sh(f"printf '{frontend}' >>/etc/haproxy/haproxy.cfg")
        for unit, (command, _) in CONFIGURATION_TESTS.items():
            assert units(host, f"add {unit} --preflight '{command}'")["preflight"]["passes"]
    first.until("raftctl status --check")
    for _, path in CONFIGURATION_TESTS.values():
        third.sh(f"cp {path} {path}.good; echo mistake >>{path}")
    for unit in CONFIGURATION_TESTS:
        first.until(f"raftctl units | grep '^{unit}.service: .*on node3: status 1'", 90)
    for _, path in CONFIGURATION_TESTS.values():
        third.sh(f"mv {path}.good {path}")
    first.until("raftctl status --check", 90)


@pytest.mark.long
@pytest.mark.parametrize("command", ["nginx", "nginx; sleep 600"])
def test_a_command_that_starts_the_server_by_mistake_causes_no_outage(web_servers, command):
    first, second, _ = web_servers.values()
    for host in (first, second):
        units(host, f"add nginx --address {IP}/24 --preflight '{command}'")
    if "sleep" in command:
        second.until("pgrep -x nginx")
    else:
        wait_for_result(first, "nginx", "node2", "passes")
        second.sh("! pgrep -x nginx")
    first.sh("systemctl stop nginx")
    assert holder(web_servers, "nginx", other_than="node1") == "node2"
    assert "not retrying" not in second.sh("journalctl -t raftd-elect")
