"""The failover benchmark's scenarios that measure how long clients wait after a short fault."""

import time
from contextlib import ExitStack
from typing import NamedTuple

from tests.hosts.package import faults
from tests.hosts.package.failover_lab import Contender

SERVICE = Contender("raftd, a service", ("192.0.2.30",), service="sleeper.service")
"""An elected service with an address and the default TTL."""
OBSERVED_S = 12
"""How long the addresses are at least observed after a fault. keepalived repeats its gratuitous
ARP after 5 s, and raftd's grace period can delay a failover for 11 s."""
PAUSED_HOLDER = "holder paused for 3 s"
"""A paused host cannot remove its address, so two hosts have the address until it resumes."""


class Wait(NamedTuple):
    total_s: float
    """The sum of the periods without a response."""
    after_fault_s: float
    """The time from the end of the fault until the last of these periods has ended."""


def elect_service(lab):
    unit = f"/etc/systemd/system/{SERVICE.service}"
    for host in lab.hosts.values():
        host.write(unit, "[Service]\nExecStart=/bin/sleep infinity\n")
        host.run("systemctl", "daemon-reload")
        host.sh(f"raftctl units add {SERVICE.service} --address {SERVICE.addresses[0]}/24")
    lab.contenders.append(SERVICE)


def end_backoffs(lab):
    """Nodes that keep losing leadership campaign late, until leadership is transferred to them."""
    for node in lab.hosts:
        lab.lead(node)


def unplug(lab, nodes, seconds, *, pause=False):
    """Unlike in a blackout, the client cannot reach these hosts either."""
    with ExitStack() as stack:
        for node in nodes:
            lab.hosts.cut(node)
            stack.callback(lab.hosts.heal, node)
        for node in nodes if pause else ():
            stack.enter_context(faults.frozen(faults.control_group(lab.hosts[node])))
        time.sleep(seconds)


def _kill_daemons(lab, holder):
    """systemd restarts raftd. keepalived's own parent process restarts its VRRP process."""
    script = f"kill -KILL $(cat /run/vrrp.pid); systemctl kill --signal=KILL raftd@{holder}"
    lab.hosts[holder].sh(script)


FAULTS = {
    "switch off for 3 s": lambda lab, _: unplug(lab, lab.hosts, 3),
    "switch off for 10 s": lambda lab, _: unplug(lab, lab.hosts, 10),
    "switch off for 30 s": lambda lab, _: unplug(lab, lab.hosts, 30),
    "holder unplugged for 3 s": lambda lab, holder: unplug(lab, [holder], 3),
    PAUSED_HOLDER: lambda lab, holder: unplug(lab, [holder], 3, pause=True),
    "all hosts paused for 5 s": lambda lab, _: unplug(lab, lab.hosts, 5, pause=True),
    "daemon killed on the holder": _kill_daemons,
}
"""Each function is called with the lab and the holder, and returns when its fault has ended."""


def measure(lab, holder, fault):
    """Return each contender's `Wait`."""
    began = time.monotonic()
    fault(lab, holder)
    return observe(lab, began, time.monotonic(), OBSERVED_S)


def observe(lab, began, ended, seconds):
    """Return each contender's `Wait` for a past fault, after observing for at least `seconds`."""
    time.sleep(seconds)
    lab.settle()
    waits = {}
    for contender in lab.contenders:
        gaps = lab.probe.gaps(contender.addresses[0], began)
        total_s = sum(end - start for start, end in gaps)
        last_end = max((end for _, end in gaps), default=ended)
        waits[contender] = Wait(total_s, max(0, last_end - ended))
    return waits
