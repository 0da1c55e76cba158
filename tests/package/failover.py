"""Measures how long a client of nginx gets no answer, with raftd and with keepalived.

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.package.failover [SETUP ...]

    keepalived   with its defaults; nginx runs on all hosts
    address      raftd with the settings for a LAN moves the address; nginx runs on all hosts
    service      the same, but nginx moves together with the address
    defaults     like address, without any settings

The status is 1 if two hosts had raftd's address at once, or if it moved without a fault.
"""

import argparse
import itertools
import os
import random
import statistics
import sys
import tempfile
import time
from pathlib import Path

from tests.package import debian
from tests.package.hosts import Hosts
from tests.package.long_run import say
from tests.package.probe import ADDRESS, Probe

SETUPS = ("keepalived", "address", "service", "defaults")
OUTAGE_S = 12
UNIT = f"raftd-address@{ADDRESS}-24"
LAN_NODE = "election_timeout_ms = [200, 400]\nheartbeat_interval_ms = 50\n"
LAN_UNIT = 'ttl = "2s"\nstop_time = "0s"\n'
BOUND = f"[Unit]\nBindsTo={UNIT}.service\nAfter={UNIT}.service\n"
KEEPALIVED = f"""
vrrp_instance web {{
    state BACKUP
    nopreempt
    interface host0
    virtual_router_id 10
    priority %d
    virtual_ipaddress {{
        {ADDRESS}/32
    }}
}}
"""


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("setups", nargs="*", metavar="SETUP", default=SETUPS)
    parser.add_argument("--rounds", type=int, default=10, help="of power cuts (10)")
    parser.add_argument("--cuts", type=int, default=3, help="partitions, and outages (3)")
    parser.add_argument("--minutes", type=float, default=0, help="without a fault, at the end (0)")
    parser.add_argument("--system", choices=debian.SUITES, default=debian.SUITES[0])
    options = parser.parse_args()
    if not {*options.setups} <= {*SETUPS}:
        parser.error(f"SETUP is one of {', '.join(SETUPS)}")
    if (reason := debian.why_not()) is not None:
        return reason
    tree = debian.system(options.system, "keepalived", "nginx")
    is_good = True
    with (
        tempfile.TemporaryDirectory() as name,
        debian.installed(tree, Path(os.environ[debian.PACKAGE])) as installed,
    ):
        for setup in options.setups:
            with Hosts.boot(installed, Path(name), Path(name)) as hosts, Probe(hosts) as probe:
                set_up(hosts, setup)
                is_good &= measure(hosts, probe, setup, options) or setup == "keepalived"
    return 0 if is_good else 1


def set_up(hosts, setup):
    if setup == "keepalived":
        for priority, host in zip((150, 100, 50), hosts.values(), strict=True):
            host.write("/etc/keepalived/keepalived.conf", KEEPALIVED % priority)
            host.sh("systemctl restart keepalived")
        return
    hosts.form_cluster("--tokens")
    unit = "nginx" if setup == "service" else UNIT
    for node, host in hosts.items():
        host.sh("mkdir -p /etc/raftd/units /etc/systemd/system/nginx.service.d")
        if setup != "defaults":
            file = f"/etc/raftd/{node}.toml"
            host.write(file, LAN_NODE + host.run("cat", file).stdout)
            host.write(f"/etc/raftd/units/{unit}.toml", LAN_UNIT)
            host.sh(f"systemctl restart raftd@{node}")
        if setup == "service":
            host.write("/etc/systemd/system/nginx.service.d/address.conf", BOUND)
            host.sh("systemctl disable --now nginx")
    for host in hosts.values():
        host.sh(f"systemctl enable --now raftd-elect@{unit}")


def measure(hosts, probe, setup, options):
    """Print a line for each kind of fault. Returns whether all promises were kept."""
    chance = random.Random(1)
    for title, fault, leads, count in (
        ("power cut", power_cut, False, options.rounds),
        ("power cut of the leader", power_cut, True, options.rounds * (setup != "keepalived")),
        ("partition", partition, False, options.cuts),
        (f"outage of {OUTAGE_S} s", outage, False, options.cuts),
    ):
        times, doubles = [], 0
        for _ in range(count):
            node = probe.holder()
            if setup != "keepalived":
                lead(hosts, node if leads else chance.choice(sorted({*hosts} - {node})))
            time.sleep(1 + chance.random() * (4 if setup == "defaults" else 1))
            first, before = len(probe.answers) - 1, len(probe.doubles)
            fault(hosts, probe, node)
            probe.holder()
            times.append(silence(probe.answers[first:]))
            doubles += len(probe.doubles) > before
        if times:
            say(
                f"{setup}, {title}: median {statistics.median(times):.2f} s ({min(times):.2f} to"
                f" {max(times):.2f}), two holders in {doubles} of {count},"
                f" load {os.getloadavg()[0]:.1f}"
            )
    return stays(hosts, probe, options.minutes) and not probe.doubles


def silence(answers):
    """The sum of all gaps that are more than a slow answer."""
    gaps = (later - earlier for earlier, later in itertools.pairwise(answers))
    return sum(gap for gap in gaps if gap > 0.5)


def lead(hosts, node):
    hosts[node].until("test $(raftctl locks -o json | grep -o 'node[123]' | sort -u | wc -l) = 3")
    if hosts.leader() != node:
        hosts[node].until(f"raftctl leader transfer {node}")


def power_cut(hosts, probe, node):
    began = time.monotonic()
    hosts.power_off(node)
    probe.answer_after(began + 0.5)
    hosts.power_on(node)


def partition(hosts, probe, node):
    hosts.cut(node)
    probe.answer_after(time.monotonic() + 0.5)
    time.sleep(1)
    hosts.heal(node)


def outage(hosts, probe, _):
    for node in hosts:
        hosts.cut(node)
    time.sleep(OUTAGE_S)
    for node in hosts:
        hosts.heal(node)
    probe.answer_after(time.monotonic())


def stays(hosts, probe, minutes):
    """Whether the address stays where it is. Load the machine meanwhile, as with `make test`."""
    if not minutes:
        return True
    node = probe.holder()
    count, loads = len(probe.turns), []
    for _ in range(max(1, int(minutes * 12))):
        time.sleep(5)
        loads.append(os.getloadavg()[0])
    changes = probe.turns[count:]
    say(
        f"{minutes:g} minutes: {len(changes)} changes of the holder, load"
        f" {statistics.mean(loads):.1f} ({min(loads):.1f} to {max(loads):.1f})"
    )
    if changes:
        say(hosts[node].journal("--output=short-precise", "--lines=200"))
    return not changes


if __name__ == "__main__":
    sys.exit(main())
