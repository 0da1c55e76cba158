"""The table `services` of the growth benchmark: what many elected services cost a small host.

Three hosts are booted, as root, with the package in RAFTD_PACKAGE. node1 has one core to itself and
runs all services, which do nothing. node2 is their standby, and shares the other cores with node3.
"""

from __future__ import annotations

import os
import re
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.bench.tables import Table
from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine
from tests.support.processes import MIB

SERVICE = "[Service]\nExecStart=/bin/sleep infinity\n"
IDLE_S = 20
PATIENCE_S = 240
COLUMNS = ["services", "boot s", "MiB/agent", "% of a core", "drain s", "longest gap s"]


def table(counts: Sequence[int] = (1, 20, 50)) -> Iterator[Table]:
    if (reason := debian.why_not()) is not None:
        yield Table(f"services: not measured, because {reason}", [])
        return
    found = Table("services on one core", COLUMNS)
    system, package = debian.system(debian.SUITES[0]), Path(os.environ[debian.PACKAGE])
    with tempfile.TemporaryDirectory() as name, debian.installed(system, package) as installed:
        for count in counts:
            with Hosts.boot(installed, Path(name), Path(name)) as hosts:
                found.add(count, *measure(hosts, [f"app{number}" for number in range(count)]))
            yield found


def measure(hosts: Hosts, units: list[str]) -> list[float]:
    holder, standby, _ = hosts.values()
    agents = [f"raftd-elect@{each}" for each in units]
    set_up(hosts, units)
    holder.run("systemctl", "enable", *agents)
    holder.run("systemctl", "poweroff", check=False)
    wait_until(holder.is_off)
    holder.power_on()
    wait_until(lambda: all(holder.has_processes(f"{each}.service") for each in units))
    booted_s = int(holder.out("systemctl", "show", "-P", "UserspaceTimestampMonotonic")) / 1e6
    boot_s = max(times(holder, units, "ActiveEnter")) - booted_s

    for agent in agents:
        standby.run("systemctl", "start", agent)
    holder.until("raftctl status --check", PATIENCE_S)
    time.sleep(5)
    used_s = holder.cpu_seconds()
    time.sleep(IDLE_S)
    percent = (holder.cpu_seconds() - used_s) / IDLE_S * 100
    memory = sum(private_bytes(holder, each) for each in agents) / len(agents) / MIB

    began = time.monotonic()
    standby.run("raftctl", "drain", "node1")
    drain_s = time.monotonic() - began
    stops, starts = times(holder, units, "ActiveExit"), times(standby, units, "ActiveEnter")
    gap_s = max(start - stop for stop, start in zip(stops, starts, strict=True))
    return [boot_s, memory, percent, drain_s, gap_s]


def set_up(hosts: Hosts, units: list[str]) -> None:
    first, *others = sorted(os.sched_getaffinity(0))
    for node, host in hosts.items():
        cores = [first] if node == "node1" else others or [first]
        affinity = f"[Manager]\nCPUAffinity={' '.join(map(str, cores))}\n"
        host.write("/etc/systemd/system.conf", affinity)
        for unit in units:
            (host.disk / f"etc/systemd/system/{unit}.service").write_text(SERVICE)
        # systemd forgets the timestamps of a stopped unit unless another unit refers to it.
        order = f"[Unit]\nBefore={' '.join(f'{each}.service' for each in units)}\n"
        host.sh("mkdir -p /etc/systemd/system/basic.target.d")
        host.write("/etc/systemd/system/basic.target.d/keep.conf", order)
        host.run("systemctl", "daemon-reexec")
    hosts.form_cluster("--tokens")


def wait_until(is_done) -> None:
    """This starts no process in the host, which would take time from the measured work."""
    end = time.monotonic() + PATIENCE_S
    while not is_done():
        assert time.monotonic() < end, "a host does not shut down, or does not start its services"
        time.sleep(0.2)


def times(host: Machine, units: list[str], event: str) -> list[float]:
    """All hosts share CLOCK_MONOTONIC."""
    shown = host.out("systemctl", "show", "-P", f"{event}TimestampMonotonic", *units)
    return [int(each) / 1e6 for each in shown.split()]


def private_bytes(host: Machine, agent: str) -> int:
    """The memory that the agent shares with no other process."""
    text = host.out("cat", f"/proc/{host.show(agent, 'MainPID')}/smaps_rollup")
    return int(re.findall(r"Private_Dirty: +(\d+)", text)[0]) * 1024
