"""`ClientNetwork`: a second network, which carries only the traffic of clients.

Each host has the interface `client0` in it. If that loses its link, the cluster still works, but
the host cannot serve the floating addresses of this network.
"""

from __future__ import annotations

import subprocess
import threading
from contextlib import suppress

from tests.hosts.package.hosts import Hosts

PREFIX = "198.51.100."
_BRIDGE = "br1"
_INTERFACE = "client0"
_CONFIGURATION = """\
[Match]
Name={}
[Link]
# Otherwise, a host that boots without this link waits two minutes for network-online.target.
RequiredForOnline=no
[Network]
Address={}/24
LinkLocalAddressing=no
"""


class ClientNetwork:
    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._down: set[str] = set()
        """The hosts without a link. A reboot does not change that."""
        self._lock = threading.Lock()

    def create(self) -> None:
        self._ip("link", "add", _BRIDGE, "address", "02:00:00:00:02:00", "type", "bridge")
        self._ip("address", "add", f"{PREFIX}100/24", "dev", _BRIDGE)
        self._ip("link", "set", _BRIDGE, "up")
        self.connect_booted_hosts()
        for number, host in enumerate(self._hosts.values(), 1):
            address = f"{PREFIX}{number}"
            text = _CONFIGURATION.format(_INTERFACE, address)
            host.write(f"/etc/systemd/network/10-{_INTERFACE}.network", text)
            host.run("networkctl", "reload")
            host.until(f"grep -q ' {address}$' /proc/net/fib_trie")

    def connect_booted_hosts(self) -> None:
        """Add the interface to each host that lacks it. Call this several times a second, because
        each boot has a new network namespace."""
        for node, host in self._hosts.items():
            with self._lock, suppress(OSError, subprocess.CalledProcessError):  # the host is off
                process = host.process_directory()
                if f"{_INTERFACE}:" in (process / "net/dev").read_text():
                    continue
                with suppress(subprocess.CalledProcessError):
                    self._ip("link", "delete", f"c-{node}")  # it can outlast the previous boot
                port = (f"c-{node}", "master", _BRIDGE, "type", "veth")
                self._ip("link", "add", *port, "peer", "name", _INTERFACE, "netns", process.name)
                self._switch(node)

    def set_link(self, node: str, *, is_up: bool) -> None:
        with self._lock, suppress(subprocess.CalledProcessError):  # the host is off
            self._down = self._down - {node} if is_up else self._down | {node}
            self._switch(node)

    def _switch(self, node: str) -> None:
        self._ip("link", "set", f"c-{node}", "down" if node in self._down else "up")

    def _ip(self, *words: str) -> None:
        subprocess.run(["ip", "-n", self._hosts.network, *words], check=True, capture_output=True)
