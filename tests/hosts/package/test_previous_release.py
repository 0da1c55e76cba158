"""Upgrades booted hosts from the previous release, whose agents keep running on the new files."""

import subprocess
from contextlib import contextmanager

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.package import debian
from tests.support.waiting import EXPIRY_PATIENCE_S

UNITS = "/etc/systemd/system"
ADDRESS, LATE_ADDRESS = "raftd-address@192.0.2.10-24", "raftd-address@192.0.2.11-24"
AGENTS = [f"raftd-elect@{each}" for each in (ADDRESS, "web", "ticks.target")]
RUNNING = (ADDRESS, "web", "tick.timer")
FILES = {
    f"{UNITS}/web.service": "[Service]\nExecStart=python3 -m http.server -b 127.0.0.1 -d /srv\n",
    "/etc/raftd/units/web.toml": '[check]\nhttp = "http://127.0.0.1:8000/ok"\ninterval = "1s"\n',
    "/srv/ok": "",
    f"{UNITS}/ticks.target": "[Unit]\nWants=tick.timer\n",
    f"{UNITS}/tick.timer": "[Unit]\nPartOf=ticks.target\n"
    "[Timer]\nOnCalendar=*:*:0/3\nAccuracySec=1s\n",
    f"{UNITS}/tick.service": "[Service]\nType=oneshot\nExecStart=touch /run/tick\n",
}


def elect(hosts, address_ttl):
    """node1 runs an address, a service with an HTTP check, and a timer. node2 is next."""
    for host in hosts.values():
        host.sh("mkdir -p /etc/raftd/units")
        for path, text in FILES.items():
            host.write(path, text)
        host.write(f"/etc/raftd/units/{ADDRESS}.toml", f'ttl = "{address_ttl}"\n')
        host.until("raftctl metrics | grep -E '_feature_level\\S* [4-9]'")
        host.run("systemctl", "enable", "--now", *(f"{each}.service" for each in AGENTS))
        wait_for_agents(host)


def wait_for_agents(host):
    for agent in AGENTS:
        status = f"systemctl show {agent}.service -P StatusText"
        host.until(f"{status} | grep -E '^running here|^node. runs'")


def invocations(hosts, units):
    return [host.show(unit, "InvocationID") for host in hosts.values() for unit in units]


def wait_for_tick(host):
    host.sh("rm -f /run/tick")
    host.until("test -e /run/tick", EXPIRY_PATIENCE_S)


@contextmanager
def address_events(host):
    """Yield a list that afterwards has the kernel's reports of added and deleted addresses."""
    events = []
    command = [*host._enter("--net"), "ip", "-4", "-oneline", "monitor", "address"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as monitor:
        try:
            yield events
            assert monitor.poll() is None
        finally:
            monitor.terminate()
        events += monitor.stdout


@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
@pytest.mark.parametrize(
    ("system", "address_ttl"),
    [
        (debian.SUITES[0], "15s"),  # This TTL outlasts a stall of the machine.
        *(pytest.param(suite, "2.4s", marks=pytest.mark.long) for suite in debian.SUITES),
    ],
    indirect=["system"],
)
def test_an_upgrade_interrupts_nothing_and_the_old_agents_fail_over(old_hosts, address_ttl):
    hosts = old_hosts
    first, second, third = hosts.values()
    elect(hosts, address_ttl)
    agents = [f"{each}.service" for each in AGENTS]
    processes, runs = invocations(hosts, agents), invocations(hosts, RUNNING)

    with address_events(first) as events:
        for host in hosts.values():
            assert "will fail" not in host.sh("dpkg -i /shared/raftd.deb")
            host.sh("raftctl --timeout 60 restart")
        wait_for_tick(first)
    assert [each for each in events if each.startswith("Deleted")] == []
    assert invocations(hosts, agents) == processes
    assert invocations(hosts, RUNNING) == runs

    # The old agents of this set have not yet imported the code for addresses.
    needs = f"[Unit]\nBindsTo={LATE_ADDRESS}.service\nAfter={LATE_ADDRESS}.service\n"
    for host in (second, third):
        host.write(f"{UNITS}/web.service", needs + FILES[f"{UNITS}/web.service"])
        host.sh("systemctl daemon-reload")
        host.until(f"grep {LATE_ADDRESS} /etc/raftd/elected/web.service.set")
    first.sh("rm /srv/ok")
    second.until(f"systemctl is-active web && systemctl is-active {LATE_ADDRESS}")

    hosts.cut("node1")
    second.until(f"systemctl is-active {ADDRESS}", EXPIRY_PATIENCE_S)
    assert "192.0.2.10/" not in first.in_network("ip", "address")
    wait_for_tick(second)
    assert first.show("tick.timer", "ActiveState") == "inactive"

    # A reload executes the new version in the same process.
    runs = [second.show(each, "InvocationID") for each in RUNNING]
    for agent in agents:
        second.run("systemctl", "reload", agent)
        second.until(f"journalctl -u {agent} | sed -n '/re-executing/,$p' | grep 'running here'")
    assert [second.show(each, "InvocationID") for each in RUNNING] == runs
    assert invocations(hosts, agents) == processes
    for host in hosts.values():
        assert "Traceback" not in host.journal("--unit=raftd*")
