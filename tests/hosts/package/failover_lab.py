"""`Lab`: three hosts on which raftd and keepalived manage floating addresses side by side.

Each `Contender` has its own addresses. `Lab.gather` moves them all to one host, so that one fault
measures all contenders under the same conditions.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import NamedTuple

from tests.hosts.package import elected, faults
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import DEADLINE_S, Failed
from tests.hosts.package.probe import ADDRESS, Probe

GRACE_S = 11.6
"""No lease expires for 10 s after a node has started."""
SERVICE = "app.service"
_PRIORITIES = {"node1": 150, "node2": 100, "node3": 50}
_USE_CUBIC = """
cat >>/etc/systemd/network/10-host0.network <<END
[Route]
Destination=192.0.2.0/29
TCPCongestionControlAlgorithm=cubic
END
networkctl reload
"""
"""Debian's default. The hosts would otherwise inherit this machine's congestion control."""
_VRRP_INSTANCE = """
vrrp_instance address{number} {{
    state BACKUP
    nopreempt
    interface host0
    virtual_router_id {number}
    priority {priority}
    virtual_ipaddress {{
        {address}/32
    }}
{tracking}}}
"""


class Contender(NamedTuple):
    name: str
    addresses: tuple[str, ...]
    settings: str = ""
    """The content of the unit's file for each address, if it has a file. For keepalived, it is
    the content of a vrrp_script block."""
    service: str = ""
    """The elected service whose set contains the addresses, unless they are elected themselves."""

    @property
    def is_raftd(self):
        return self.name != "keepalived"

    @property
    def units(self):
        """The units that raftd elects."""
        if self.service:
            return [self.service]
        return [f"raftd-address@{each}-24.service" for each in self.addresses if self.is_raftd]

    @property
    def agents(self):
        """The services that decide whether a host has the addresses."""
        return [f"raftd-elect@{each}" for each in self.units] or ["keepalived.service"]

    def with_addresses(self, count):
        network, _, first = self.addresses[0].rpartition(".")
        return self._replace(addresses=tuple(f"{network}.{int(first) + n}" for n in range(count)))


RAFTD = Contender("raftd", (ADDRESS,))
SHORT_TTL = Contender('raftd, ttl = "1.5s"', ("192.0.2.30",), 'ttl = "1.5s"\n')
KEEPALIVED = Contender("keepalived", ("192.0.2.50",))


class Lab:
    def __init__(self, hosts, probe):
        self.hosts = hosts
        self.probe = probe
        self.contenders = []
        """Those that run at present."""
        self._services = []
        self._grace_ends = 0.0

    @classmethod
    @contextmanager
    def boot(cls, installed, shared, logs, contenders, *, disks=False, start=True):
        """Form a cluster with TLS, and start the contenders. With `disks`, each node has its data
        on a file system of its own, and the hosts must not reboot. Without `start`, the lab only
        observes the contenders' addresses."""
        addresses = [address for each in contenders for address in each.addresses]
        with Hosts.boot(installed, shared, logs) as hosts, Probe(hosts, addresses) as probe:
            lab = cls(hosts, probe)
            lab.on_all("systemctl stop raftd.target")
            lab.on_all(_USE_CUBIC)
            lab.each(lambda node: hosts[node].until("grep -q F8FFFFFF /proc/net/route"))  # the /29
            if disks:
                lab.each(lambda node: faults.add_data_disk(hosts[node]))
            hosts.form_cluster("--tokens")
            lab.note_start(*hosts)
            if start:
                lab.start(*contenders)
            yield lab

    def each(self, function, nodes=()):
        """Call the function with each node at the same time, by default with all nodes."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(function, nodes or self.hosts))

    def on_all(self, script):
        return self.each(lambda node: self.hosts[node].sh(script))

    def start(self, *contenders):
        def start_on(node):
            host = self.hosts[node]
            for contender in contenders:
                for unit in contender.units if contender.settings else ():
                    host.sh("mkdir -p /etc/raftd/units")
                    file = f"/etc/raftd/units/{unit.removesuffix('.service')}.toml"
                    host.write(file, contender.settings)
                if not contender.is_raftd:
                    host.write("/etc/keepalived/keepalived.conf", _vrrp(contender, node))
                host.run("systemctl", "enable", "--now", *contender.agents)

        self.each(start_on)
        self.contenders += contenders
        self.settle()

    def stop(self, *contenders):
        for contender in contenders:
            self.on_all(f"systemctl disable --now {' '.join(contender.agents)}")
            self.contenders.remove(contender)

    def start_service(self):
        """Also elect an ordinary service, which has no address and no settings."""
        elected.enable(self.hosts)
        self._services.append(SERVICE)

    def service_runs(self):
        """Return values that change whenever the service starts or stops on any host."""
        names = ("ActiveState", "InvocationID", "StateChangeTimestampMonotonic")
        return self.each(lambda node: self.hosts[node].properties(SERVICE, *names))

    def note_start(self, *nodes):
        """Wait until nodes that have just started serve reads, which begins their grace."""
        self.each(lambda node: self.hosts[node].until("raftctl kv range none/"), nodes)
        self._grace_ends = time.monotonic() + GRACE_S

    def wait_out_grace(self):
        time.sleep(max(0, self._grace_ends - time.monotonic()))

    def settle(self):
        """Wait until each address is on one host, and raftd has two standbys for each unit.

        Returns the holder of each unit."""
        units = self._services + [unit for each in self.contenders for unit in each.units]
        end = time.monotonic() + DEADLINE_S
        holders, shown = {}, ""
        while not all(unit in holders for unit in units):
            if time.monotonic() > end:
                raise Failed(f"not all units have a holder and two standbys: {shown}")
            shown = self.hosts["node1"].until("raftctl --output json units")
            holders = {
                each["unit"]: each["node"]
                for each in map(json.loads, shown.splitlines())
                if each["state"] == "runs" and sum(one["works"] for one in each["standbys"]) == 2
            }
        for contender in self.contenders:
            for address in contender.addresses:
                self.probe.holder(address)
        return {unit: holders[unit] for unit in units}

    def move(self, unit, node):
        self.hosts[node].until(f"raftctl units move {unit} {node}")

    def deciding_holder(self):
        """Return keepalived's holder if it runs, because it cannot be told where to go."""
        deciding = min(self.contenders, key=lambda each: each.is_raftd)
        return self.probe.holder(deciding.addresses[0])

    def gather(self):
        """Move everything to one host, and return it."""
        holders, node = self.settle(), self.deciding_holder()
        if elsewhere := [unit for unit, holder in holders.items() if holder != node]:
            self.each(lambda unit: self.move(unit, node), elsewhere)
            return self.gather()
        return node

    def leader(self):
        return json.loads(self.hosts["node1"].until("raftctl --output json leader"))["leader"]

    def lead(self, *nodes):
        """Make one of the nodes the leader, preferably the first, and return the leader."""
        if (leader := self.leader()) in nodes:
            return leader
        self.hosts[nodes[0]].until(f"raftctl leader transfer {nodes[0]}")
        return nodes[0]

    def others(self, node):
        return [each for each in self.hosts if each != node]

    def reports(self, since):
        """Return the probe's `Report` for each contender."""
        return {each: self.probe.report(each.addresses, since) for each in self.contenders}


def _vrrp(contender, node):
    script = contender.settings and f"vrrp_script check {{{contender.settings}}}\n"
    tracking = script and "    track_script {\n        check\n    }\n"
    return script + "".join(
        _VRRP_INSTANCE.format(
            number=number, priority=_PRIORITIES[node], address=address, tracking=tracking
        )
        for number, address in enumerate(contender.addresses, 1)
    )
