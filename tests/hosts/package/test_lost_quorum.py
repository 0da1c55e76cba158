"""Follows the manual when two or all hosts are down, on hosts with a service and an address."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

import pytest

from tests.hosts.package.pages import DOCS, section_of
from tests.hosts.package.probe import ADDRESS, Probe
from tests.hosts.package.services import holder, never_twice
from tests.hosts.package.units_command import units

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

RUNBOOK = section_of(DOCS / "troubleshooting/runbooks.md", "Two nodes are down")
RECOVER, SET_ASIDE, TOKEN, JOIN = re.findall(r"(?s)```sh\n(.*?)\s*```", RUNBOOK)
WEB = "[Service]\nExecStart=python3 -m http.server -d /srv 80\n"


def run(host, block, text=""):
    """Run each command of a block, and confirm a plan if the command asks for that."""
    for line in block.replace("NODE", host.name).splitlines():
        done = host.run("sh", "-c", line, text=text, check=False)
        if confirmation := re.search(r"to confirm this plan, run: (.*)", done.stderr):
            host.sh(confirmation[1])
        else:
            assert done.returncode == 0, done.stderr


def serving(hosts):
    """Return the name of the host that responds to a client at the floating address."""

    def get():
        hosts.become_client()
        connection = HTTPConnection(ADDRESS, timeout=10)
        connection.request("GET", "/name")
        return connection.getresponse().read().decode()

    with ThreadPoolExecutor() as pool:
        return pool.submit(get).result()


def add_web(hosts):
    for host in hosts:
        host.write("/srv/name", host.name)
        host.write("/etc/systemd/system/web.service", WEB)
        units(host, f"add web --address {ADDRESS}/24 --check http://127.0.0.1/name")


@pytest.mark.parametrize("held", [False, True])
def test_a_service_returns_after_a_planned_shutdown_of_all_hosts(three_hosts, held):
    page = section_of(DOCS / "operations/maintenance.md", "Shut down the whole")
    (stop,) = re.findall(r"(?s)```sh\n(.*?)\s*```", page)
    hosts, active = three_hosts, three_hosts["node3"]
    hosts.add_client()
    add_web(reversed([*hosts.values()]))
    if held:
        units(active, "hold web")
    for host in hosts.values():
        run(host, stop)
    assert held or active.sh("raftctl locks") == "no locks are held"
    for name in hosts:
        hosts.power_off(name)
    for name in hosts:
        hosts.power_on(name)
    if held:
        active.until("raftctl units resume web")
    for host in hosts.values():
        host.until("raftctl status --check")
    assert serving(hosts) == ("node3" if held else holder(hosts, "web"))


def test_the_last_host_serves_after_a_recovery_and_the_failed_hosts_rejoin(hosts):
    hosts.form_cluster("--tokens")
    survivor, *failed = hosts.values()
    with Probe(hosts) as probe, never_twice(hosts, "web"):
        add_web([*failed, survivor])
        assert holder(hosts, "web") == serving(hosts) == "node2"
        survivor.sh("raftctl kv put kept 1")
        for host in failed:
            hosts.power_off(host.name)
        survivor.until("raftctl doctor | grep no-quorum")

        run(survivor, RECOVER)
        recovered = time.monotonic()
        assert holder(hosts, "web") == probe.holder() == serving(hosts) == "node1"
        assert 70 < probe.turns[ADDRESS][-1].time - recovered < 100, "about 80 seconds"
        invocation = survivor.show("web", "InvocationID")

        for host in failed:
            hosts.power_on(host.name)
            time.sleep(35)  # An old cluster with a quorum would start the service in this time.
            assert "CRITICAL" in host.run("raftctl", "status", "--check", check=False).stdout
            assert "WARNING" in survivor.run("raftctl", "status", "--check", check=False).stdout
            run(host, SET_ASIDE)
            printed = survivor.sh(TOKEN.replace("node3", host.name))
            run(host, JOIN, re.search(r"raftd1_\S+", printed)[0])
        for host in hosts.values():
            host.until("raftctl status --check")
            assert json.loads(host.sh("raftctl -o json status"))["voters"] == 3
            assert host.sh("raftctl kv get kept") == "1"
            survivor.until(f"raftctl units show web | grep -E '{host.name}: (runs|waits)'")
        assert survivor.show("web", "InvocationID") == invocation
        assert serving(hosts) == "node1"

        hosts.power_off("node1")
        assert holder(hosts, "web", other_than="node1") == probe.holder() == serving(hosts)
        hosts.power_on("node1")
        survivor.until("raftctl status --check")
        assert probe.report([ADDRESS], 0).doubles == 0
