"""Compares Pacemaker with raftd and keepalived on three booted hosts, with one floating address.

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.package.pacemaker

It prints the memory of all three on the host with the address, and Pacemaker's idle CPU use,
tolerance of short faults, and failover times. tests.hosts.package.failover measures the other two
in the same way. Containers have no fence device, so Pacemaker runs without fencing, which is its
fastest configuration.
"""

import os
import random
import re
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from tests.hosts.package import debian, faults
from tests.hosts.package import failover_scenarios as scenarios
from tests.hosts.package.failover import IDLE_S, describe_overlaps, describe_times
from tests.hosts.package.failover_lab import KEEPALIVED, RAFTD, Lab
from tests.hosts.package.hosts import ADDRESSES
from tests.hosts.package.long_run import say
from tests.hosts.package.probe import Probe

ADDRESS = "192.0.2.70"
ROUNDS = 30
REFORM_S = 6
"""After a short fault, Corosync would form a new membership within this time."""
PACKAGES = ("keepalived", "pacemaker", "pacemaker-cli-utils", "corosync", "resource-agents", "kmod")
COROSYNC = """
totem {{
    version: 2
    cluster_name: bench
}}
quorum {{
    provider: corosync_votequorum
}}
system {{
    allow_knet_handle_fallback: yes
}}
nodelist {{
{nodes}}}
"""
"""A container may not enlarge its socket buffers, which the fallback allows for."""
NODE = "    node {{\n        name: {}\n        nodeid: {}\n        ring0_addr: {}\n    }}\n"
RESOURCE = f"""
crm_attribute --name stonith-enabled --update false
crm_attribute --type rsc_defaults --name resource-stickiness --update 100
cibadmin --create --scope resources --xml-text '
<primitive id="address" class="ocf" provider="heartbeat" type="IPaddr2">
  <instance_attributes id="settings"><nvpair id="ip" name="ip" value="{ADDRESS}"/>
  </instance_attributes>
  <operations><op id="monitor" name="monitor" interval="10s"/></operations>
</primitive>'
"""
IDLE = """
crm_mon --one-shot | grep -q 'Online: . node1 node2 node3' &&
crmadmin --status "$(crmadmin --quiet --dc_lookup)" 2>&1 | grep -q S_IDLE
"""


def settle(hosts, probe):
    """Wait until Pacemaker has all hosts and nothing to do, and return the holder."""
    for host in hosts.values():
        host.until(IDLE, 120)
    return probe.holder(ADDRESS)


def start_pacemaker(lab):
    nodes = "".join(NODE.format(node, node[-1], ip) for node, ip in ADDRESSES.items())
    lab.on_all("systemctl stop pacemaker corosync; rm -f /var/lib/pacemaker/cib/*")
    for host in lab.hosts.values():
        host.write("/etc/corosync/corosync.conf", COROSYNC.format(nodes=nodes))
    lab.on_all("systemctl start pacemaker")
    lab.hosts["node1"].until(IDLE, 120)
    lab.hosts["node1"].sh(RESOURCE)


def memory_mib(host, *units):
    """Return the proportional set size of all processes of the units."""
    kib = 0
    for unit in units:
        for pid in (faults.control_group(host, unit) / "cgroup.procs").read_text().split():
            with suppress(FileNotFoundError, ProcessLookupError):  # The process has exited.
                usage = Path(f"/proc/{pid}/smaps_rollup").read_text()
                kib += int(re.search(r"Pss: +(\d+)", usage)[1])
    return kib / 1024


def print_memory(lab, node):
    """Print the memory of raftd and keepalived on the host that has their addresses."""
    raftd = (f"raftd@{node}", *RAFTD.agents, *RAFTD.units)
    say(f"memory of raftd: {memory_mib(lab.hosts[node], *raftd):.0f} MiB")
    say(f"memory of keepalived: {memory_mib(lab.hosts[node], 'keepalived'):.0f} MiB")


def print_failover(hosts, probe, title, fault, repair):
    chance, reports = random.Random(1), []
    for _ in range(ROUNDS):
        node = settle(hosts, probe)
        time.sleep(1 + 3 * chance.random())  # a random phase of Corosync's token
        since = time.monotonic()
        fault(node)
        probe.wait_for_takeover(ADDRESS, node)
        gap_s = probe.report([ADDRESS], since).gap_s
        repair(node)
        settle(hosts, probe)
        report = probe.report([ADDRESS], since)._replace(gap_s=gap_s)
        reports.append(report)
        say(f"  {title} of {node}: {gap_s:.2f} s, on two hosts for {report.double_s:.2f} s")
    say(f"{title}, Pacemaker: {describe_times(reports)}; {describe_overlaps(reports)}")


def print_losses(lab, probe, title, fault, seconds):
    """Print how often a short fault of the holder interrupts or moves the address."""
    chance = random.Random(1)
    lost = 0
    for _ in range(ROUNDS):
        node = settle(lab.hosts, probe)
        time.sleep(1 + 3 * chance.random())
        since = time.monotonic()
        fault(lab, node, seconds)
        time.sleep(REFORM_S)
        settle(lab.hosts, probe)
        report = probe.report([ADDRESS], since)
        lost += bool(report.moves or report.removals)
    say(f"{title} for {seconds:g} s, Pacemaker: lost in {lost} of {ROUNDS}")


def main():
    if (reason := debian.why_not()) is not None:
        return reason
    system, package = debian.system(debian.SUITES[0], *PACKAGES), Path(os.environ[debian.PACKAGE])
    with (
        tempfile.TemporaryDirectory() as name,
        debian.installed(system, package) as installed,
        Lab.boot(installed, Path(name), Path(name), (RAFTD, KEEPALIVED)) as lab,
        Probe(lab.hosts, [ADDRESS]) as probe,
    ):
        hosts = lab.hosts
        start_pacemaker(lab)
        holder = hosts[settle(hosts, probe)]
        say(f"memory of Pacemaker: {memory_mib(holder, 'pacemaker', 'corosync'):.0f} MiB")
        print_memory(lab, lab.gather())
        lab.stop(RAFTD, KEEPALIVED)
        lab.on_all("systemctl disable --now raftd.target")
        (share,) = scenarios.idle_cpu([lab], IDLE_S)
        say(f"idle CPU of three hosts, Pacemaker: {share:.1%} of a core")
        print_losses(lab, probe, "blackout of the holder", scenarios.blackout, 2.0)
        print_losses(lab, probe, "pause of the whole host", scenarios.pause_of_host, 2.4)
        print_failover(hosts, probe, "partition", hosts.cut, hosts.heal)
        print_failover(hosts, probe, "power cut", hosts.power_off, hosts.power_on)
    return 0


if __name__ == "__main__":
    sys.exit(main())
