"""Follows the manual's steps for a rollback to the previous release, one host at a time."""

import json
import re
import shutil

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.package import earlier
from tests.hosts.package.elected import install, moves_from
from tests.hosts.package.pages import DOCS, section_of
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.hosts.package.units_command import UNITS, units

HOUR_MS = 3_600_000
ADDRESS = "raftd-address@192.0.2.10-24"
BACKUP = "[Service]\nType=oneshot\nExecStart=sh -c 'echo ran >>/var/lib/backups'\n"


def command_in_manual(beginning):
    steps = section_of(DOCS / "operations/upgrade.md", "Roll back an upgrade")
    (command,) = re.findall(f"`({beginning} [^`]*)`", steps)
    return command.replace("./FILE.deb", "/shared/previous.deb")


def roll_back(host):
    assert "will fail" not in host.sh(f"{command_in_manual('apt install')} --yes")
    host.sh(command_in_manual("systemctl restart").replace("NODE", host.name))
    host.sh("systemctl reload 'raftd-elect@*.service'")
    host.until("raftctl status | grep 'any one node'")


def count_backups(hosts):
    """Start the job on all hosts, as its timer would. Return how often it has run so far."""
    for host in hosts.values():
        host.sh("systemctl start backup")
    return sum(host.sh("cat /var/lib/backups || true").count("ran") for host in hosts.values())


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_a_rollback_keeps_a_service_its_address_its_preflight_and_a_job(three_hosts, shared):
    hosts, first = three_hosts, three_hosts["node1"]
    shutil.copy(earlier.package_of(PREVIOUS), shared / "previous.deb")
    for host in hosts.values():
        host.write(f"{UNITS}/backup.service", BACKUP)
        install(host)
        units(host, "add app --address 192.0.2.10/24 --preflight true")
        host.sh("raftctl once --install backup.service --every 20h --overdue 3d2h")
    first.sh("raftctl jobs backup --rerun; systemctl start backup")
    first.until(f"systemctl is-active app && systemctl is-active {ADDRESS}")
    runs = [first.show(unit, "InvocationID") for unit in ("app", ADDRESS)]

    for host in hosts.values():
        roll_back(host)
        assert count_backups(hosts) == 2, "the extra run and the first regular run"
    first.until("raftctl status --check")
    assert [first.show(unit, "InvocationID") for unit in ("app", ADDRESS)] == runs
    job = json.loads(first.sh("raftctl -o json jobs"))
    assert (job["result"], job["overdue_ms"]) == ("success", 74 * HOUR_MS)

    # A new process of the old agent has no earlier settings on which it could fall back.
    for host in reversed([*hosts.values()]):
        host.sh("systemctl restart raftd-elect@app")
        host.until("raftctl units show app | grep node1: | grep node2: | grep node3:")
    first.until("""raftctl kv range raftd/agents/ | grep '"preflight": "passes"'""")
    hosts[moves_from("node1", first)].until(f"systemctl is-active {ADDRESS}")
    assert first.show(ADDRESS, "ActiveState") == "inactive"
    first.until("raftctl status --check")
