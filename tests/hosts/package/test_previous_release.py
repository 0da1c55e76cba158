"""Upgrades booted hosts from the previous release, whose agents keep running on the new files."""

import json
import subprocess
from contextlib import contextmanager

import pytest

from tests.compatibility.upgrade import health
from tests.compatibility.upgrade.agents import inherited_eligibility
from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.package import debian
from tests.hosts.package.elected import ELECT
from tests.hosts.package.findings import findings_of, no_false_alarms
from tests.hosts.package.pages import DOCS
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.support.waiting import EXPIRY_PATIENCE_S, wait_until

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
ADDRESS_AGENT = f"raftd-elect@{ADDRESS}.service"
BREAKABLE = "[Service]\nExecStartPre=test ! -e /run/broken\nExecStart=sleep infinity\n"
SLOW_RECOVERY = """ttl = "15s"
[check]
command = "test ! -e /run/unfit"
timeout = 20
grace = 0.1
failures = 1
successes = 1000
"""


@pytest.fixture(autouse=True)
def _without_false_alarms(old_hosts):
    with no_false_alarms(old_hosts):
        yield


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
        host.until(f"{status} | grep -E '^running here|^node. (has|runs)'")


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

    # The old agents of this set get their first address while the new files are installed.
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


@pytest.mark.long
@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
def test_the_versions_are_mixed_until_the_last_agent_is_reloaded(old_hosts):
    hosts, first = old_hosts, old_hosts["node1"]
    elect(hosts, "15s")
    runs = invocations(hosts, RUNNING)
    for host in hosts.values():
        host.sh("dpkg -i /shared/raftd.deb; raftctl --timeout 60 restart")
    for node, host in hosts.items():
        first.until(f"raftctl -o json doctor | grep 'another version; on {node}'")
        (mixed,) = (each for each in findings_of(first) if each["code"] == "versions-mixed")
        assert f"# {mixed['command']}\n" in (DOCS / "operations/upgrade.md").read_text()
        host.sh(mixed["command"])
    first.until("raftctl status --check")
    assert invocations(hosts, RUNNING) == runs


def elect_with_failures(hosts):
    """node2 runs a service and an address. On node1, the service is broken, and the address's check
    has failed."""
    first, second, _ = hosts.values()
    first.sh("touch /run/broken /run/unfit")
    for host in hosts.values():
        host.sh("mkdir -p /etc/raftd/units")
        host.write(f"{UNITS}/app.service", BREAKABLE)
        host.write("/etc/raftd/units/app.toml", health.settings(failures=1000))
        host.write(f"/etc/raftd/units/{ADDRESS}.toml", SLOW_RECOVERY)
        host.run("systemctl", "enable", "--now", ELECT, ADDRESS_AGENT)
        if host is first:
            first.until(f"journalctl -u {ELECT} | grep 'not retrying'")
            wait_until(lambda: check_state(first, ADDRESS)["failure"], "the check fails")
        else:
            second.until(f"grep start /run/events && systemctl is-active {ADDRESS}")
            host.until("raftctl kv range raftd/units/app.service/ | grep 'is broken'")
    first.sh("rm /run/broken")


def check_state(host, unit):
    return json.loads(host.until(f"grep target /run/raftd-elect/{unit}.service.check"))


def reload(host, agent):
    """Reload an agent, and return the eligibility that it has passed to its successor."""
    status = "running here|has the lock| runs"
    started = f"journalctl -u {agent} | tac | sed '/re-executing/q' | grep -E '{status}'"
    count = f"$(journalctl -u {agent} | grep -c re-executing)"
    before = host.sh(f"echo {count}")
    host.run("systemctl", "reload", agent)
    host.until(f"test {count} -gt {before} && {started}")
    return inherited_eligibility(host.sh(f"cat /proc/{host.show(agent, 'MainPID')}/environ"))


@pytest.mark.parametrize("old_hosts", [PREVIOUS], indirect=True)
@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_an_upgrade_and_a_reload_keep_services_back_offs_and_checks(old_hosts):
    hosts = old_hosts
    first, second, third = hosts.values()
    elect_with_failures(hosts)

    def pids():
        units = ("app", ADDRESS, ELECT, ADDRESS_AGENT)
        return [host.show(unit, "MainPID") for host in hosts.values() for unit in units]

    before = pids()
    for host in hosts.values():
        assert "will fail" not in host.sh("dpkg -i /shared/raftd.deb")
        host.sh("raftctl --timeout 60 restart")
    # Neither check reaches the 1000 probes that would change its result.
    first.sh("rm /run/unfit")
    second.sh("touch /run/sick")
    wait_until(lambda: check_state(second, "app")["failures"], "a probe fails")
    failing, recovering = check_state(second, "app"), check_state(first, ADDRESS)
    back_off, *_ = [reload(host, ELECT) for host in hosts.values()]
    for host in hosts.values():
        reload(host, ADDRESS_AGENT)

    health.assert_continues(lambda: check_state(second, "app"), failing, "failures")
    health.assert_continues(lambda: check_state(first, ADDRESS), recovering, "successes")
    assert back_off["is_broken"]
    assert reload(first, ELECT).items() >= back_off.items()  # This is the new agent's own state.
    first.until("raftctl kv range raftd/units/app.service/ | grep 'is broken'")
    first.until(f"raftctl kv range raftd/units/{ADDRESS}.service/ | grep 'its check fails'")
    assert pids() == before
    assert second.sh("cat /run/events") == "start"

    # The grace period of an hour has not begun again, and the failover skips the broken host.
    second.write("/etc/raftd/units/app.toml", health.settings(failures=2))
    second.run("systemctl", "reload", ELECT)
    third.until("systemctl is-active app")
    for host in hosts.values():
        assert "Traceback" not in host.journal("--unit=raftd*")
