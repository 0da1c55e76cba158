"""Prepares booted hosts for a rolling reboot, and observes the reboot turn."""

from __future__ import annotations

import json
import time
from collections.abc import Set as AbstractSet

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import DEADLINE_S, Failed, Machine

_DROP_INS = {
    "timer": "[Timer]\nOnCalendar=*:*:0/2\n",
    "service": "[Unit]\nStartLimitIntervalSec=0\n[Service]\nEnvironment=WINDOW=00:00-24:00\n",
}
_CHECK = "#!/bin/sh\n! test -e /var/broken\n"


def prepare(machine: Machine) -> None:
    """Make the host need a reboot, and enable its reboot timer.

    After the reboot, the host fails its health check until the test removes /var/broken.
    """
    for unit, text in _DROP_INS.items():
        machine.run("mkdir", "-p", f"/etc/systemd/system/raftd-reboot.{unit}.d")
        machine.write(f"/etc/systemd/system/raftd-reboot.{unit}.d/test.conf", text)
    machine.run("mkdir", "/etc/raftd/healthy.d")
    machine.write("/etc/raftd/healthy.d/app", _CHECK)
    machine.sh("chmod +x /etc/raftd/healthy.d/app; touch /var/broken /run/reboot-required")
    assert machine.sh("systemctl is-enabled raftd-reboot.timer || true") == "disabled"
    machine.run("systemctl", "enable", "--now", "raftd-reboot.timer")


def whose_turn(hosts: Hosts, expected: AbstractSet[str | None]) -> str:
    """Wait until one of `expected` has the turn."""
    end = time.monotonic() + DEADLINE_S
    while time.monotonic() < end:
        for machine in hosts.values():
            done = machine.run("raftctl", "-o", "json", "reboot", "--status", check=False)
            if done.returncode == 0:
                turn = json.loads(done.stdout)["turn"]
                node = None if turn is None else turn["node"]
                if node in expected:
                    return str(node)
    raise Failed(f"none of {expected} gets the turn")
