"""`Hosts`: three booted machines with the package on one bridge, each with its own address.

hosts["node1"] is the `Machine` of node1.
"""

from __future__ import annotations

import ctypes
import itertools
import json
import os
import re
import subprocess
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from tests.hosts.package.machine import DEADLINE_S, Failed, Machine

ADDRESSES = {"node1": "192.0.2.1", "node2": "192.0.2.2", "node3": "192.0.2.3"}
CLIENT = "192.0.2.100"
_NETWORKS = itertools.count(1)
_INTERFACE = """
[Match]
Name=host0
[Network]
Address={}/24
LinkLocalAddressing=no
"""
_BRIDGE_MAC = "02:00:00:00:01:00"
"""Otherwise the bridge takes that of a port, and changes it when hosts come and go."""


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True)


def tokens_in(said: str) -> dict[str, str]:
    """The token for each node, in what `raftd init --tokens` has printed."""
    return dict(re.findall(r"for (\w+):\s+(raftd1_\S+)", said))


def set_address(machine: Machine, address: str) -> None:
    machine.write("/etc/systemd/network/10-host0.network", _INTERFACE.format(address))
    machine.run("systemctl", "enable", "--now", "systemd-networkd")
    machine.until(f"grep -q ' {address}$' /proc/net/fib_trie")


class Hosts(Mapping[str, Machine]):
    def __init__(self, machines: dict[str, Machine], network: str) -> None:
        self._machines = machines
        self.network = network

    def __getitem__(self, node: str) -> Machine:
        return self._machines[node]

    def __iter__(self) -> Iterator[str]:
        return iter(self._machines)

    def __len__(self) -> int:
        return len(self._machines)

    @classmethod
    @contextmanager
    def boot(
        cls, installed: Path, shared: Path, logs: Path, other: Mapping[str, Path] = {}
    ) -> Iterator[Self]:
        """Boot all at the same time, in a network of their own. Some may have `other` trees."""
        network = f"raftd-package-{os.getpid()}-{next(_NETWORKS)}"

        def start(node: str) -> Machine:
            log = logs / f"{node}.log"
            machine = Machine(other.get(node, installed), shared, log, network=network, name=node)
            set_address(stack.enter_context(machine), ADDRESSES[node])
            return machine

        with ExitStack() as stack:
            _ip("netns", "add", network)
            stack.callback(_ip, "netns", "delete", network)
            _ip("-n", network, "link", "add", "br0", "address", _BRIDGE_MAC, "type", "bridge")
            _ip("-n", network, "link", "set", "br0", "up")
            with ThreadPoolExecutor() as pool:
                machines = list(pool.map(start, ADDRESSES))
            yield cls(dict(zip(ADDRESSES, machines, strict=True)), network)

    def distribute_certificates(self) -> None:
        """Create certificates on one host, and run the printed copy commands, without ssh."""
        first = next(iter(self))
        said = self[first].out("raftd", "certificates", *self)
        copies = re.findall(
            r"^  (tar .*) \| ssh root@HOST-OF-(\S+) \\\n +'(.*)'$", said, re.MULTILINE
        )
        for pack, node, unpack in copies:
            if node != first:
                packed = self[first].sh(f"{pack} | base64 --wrap=0")
                self[node].sh(f"echo {packed} | base64 --decode | ({unpack})")

    def form_cluster(self, security: str) -> None:
        """Follow what `raftd init` prints. `security` is --tokens, --trust-network, or --tls if
        the hosts have certificates."""
        members = [f"{node}={address}" for node, address in ADDRESSES.items()]
        if security == "--tokens":
            said = self["node1"].out("raftd", "init", security, *members)
            for node, token in tokens_in(said).items():
                self[node].run("raftd", "join", text=token)
            return

        def start(node: str) -> None:
            said = self[node].out("raftd", "init", security, *members)
            assert f"systemctl enable --now raftd@{node}" in said
            assert self[node].sh("ls /etc/raftd/*.toml") == f"/etc/raftd/{node}.toml"
            self[node].run("systemctl", "enable", "--now", f"raftd@{node}")
            self[node].until("raftctl leader")

        with ThreadPoolExecutor() as pool:
            list(pool.map(start, self))

    def add_client(self) -> None:
        """Give the bridge the address CLIENT."""
        _ip("-n", self.network, "address", "replace", f"{CLIENT}/24", "dev", "br0")

    def become_client(self) -> None:
        """From now on, the calling thread is in the hosts' network, and in no other."""
        with Path(f"/run/netns/{self.network}").open() as network:
            assert ctypes.CDLL(None).setns(network.fileno(), 0) == 0

    def cut(self, node: str) -> None:
        """Nothing reaches the host, and nothing that it sends arrives. Its interface stays up. The
        host is connected again after `heal`, and when it boots."""
        _ip("-n", self.network, "link", "set", f"vb-{node}", "nomaster")

    def heal(self, node: str) -> None:
        _ip("-n", self.network, "link", "set", f"vb-{node}", "master", "br0")

    @contextmanager
    def link_cut(self, *nodes: str) -> Iterator[None]:
        """Drop all packets between these hosts. They still reach the other hosts and the client."""

        def isolate(state: str) -> None:
            for node in nodes:
                port = (f"vb-{node}", "type", "bridge_slave", "isolated", state)
                _ip("-n", self.network, "link", "set", *port)

        try:
            isolate("on")
            yield
        finally:
            isolate("off")

    def power_off(self, node: str) -> None:
        """It is cut off first, or the kernel would close its connections politely."""
        with suppress(subprocess.CalledProcessError):  # it is off already
            self.cut(node)
        self[node].power_off()

    def power_on(self, node: str) -> None:
        self[node].power_on()

    @contextmanager
    def reinstalled(self, node: str, shared: Path, log: Path) -> Iterator[Machine]:
        """Replace the host with a new one that has the same address, but none of its changes."""
        old = self[node]
        self.power_off(node)
        old.stop()
        with Machine(old.root, shared, log, network=self.network, name=node) as machine:
            set_address(machine, ADDRESSES[node])
            self._machines[node] = machine
            yield machine

    def leader(self) -> str:
        """The newest leader that any host knows."""
        end = time.monotonic() + DEADLINE_S
        while time.monotonic() < end:
            said = [
                each.run("raftctl", "-o", "json", "leader", check=False) for each in self.values()
            ]
            known = [json.loads(done.stdout) for done in said if done.returncode == 0]
            if known:
                return str(max(known, key=lambda each: each["term"])["leader"])
            time.sleep(0.05)
        raise Failed("no host knows a leader")
