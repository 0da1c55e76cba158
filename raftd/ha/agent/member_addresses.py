"""`MemberAddresses`: the IP addresses of the cluster's members, none of which may float."""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Collection, Sequence
from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.base.wait import Wait
from raftd.ha.local.host import Host

MEMBERS_S = 60.0
"""How often the members' addresses are read, if the set has a floating one."""
RESOLVE_S = 2.0
"""How long the lookup of the members' host names may take."""


class MemberAddresses:
    def __init__(self, queue: Queue, host: Host) -> None:
        self._queue = queue
        self._host = host
        self._owners: dict[str, str] | None = None
        """The name of the member that has each IP address. None until the node responds."""
        self._resolved: dict[str, list[str]] = {}
        """The IP addresses of each host name. Only a name without any is looked up again."""
        self._read_at = 0.0
        """When the addresses are next read."""

    def conflicts(self, ips: Sequence[str], wait: Wait, *, has_lock: bool) -> list[str]:
        """Return a message for each of these floating addresses that belongs to a member.

        To start quickly, a host with the lock reads the addresses only if it has never read any."""
        is_due = not has_lock and self._host.now() > self._read_at
        if ips and (self._owners is None or is_due):
            with suppress(CallFailed):
                self._read(wait)
        owners = self._owners or {}
        return [f"{ip} is the address of the member {owners[ip]}" for ip in ips if ip in owners]

    def _read(self, wait: Wait) -> None:
        members_by_host = self._queue.member_hosts()
        unresolved = [host for host in members_by_host if not self._resolved.get(host)]
        if unresolved:
            self._resolved |= self._resolve(unresolved, wait)
        self._owners = {}
        for host, member in members_by_host.items():
            for ip in self._resolved.get(host, ()):
                self._owners[ip] = member
        self._read_at = self._host.now() + MEMBERS_S

    def _resolve(self, hosts: Collection[str], wait: Wait) -> dict[str, list[str]]:
        """Return the IP addresses of each host, which is a name or already an address."""
        ips_by_host: dict[str, list[str]] = {}
        names = []
        for host in hosts:
            try:
                ips_by_host[host] = [str(ipaddress.ip_address(host))]
            except ValueError:
                ips_by_host[host] = []
                names.append(host)
        if not names:
            return ips_by_host

        # A lookup may hang, so it runs in a child process.
        command = self._host.fork(lambda: _look_up(names))
        give_up_at = self._host.now() + RESOLVE_S
        try:
            while not command.has_exited() and self._host.now() < give_up_at:
                wait()
        finally:
            output = command.close()
        for line in output.splitlines():
            name, _, ip = line.partition(" ")
            ips_by_host.setdefault(name, []).append(ip)
        return ips_by_host


def _look_up(names: Sequence[str]) -> None:
    """Write a line with a name and an IP address for each result. `Command` collects stderr."""
    for name in names:
        with suppress(OSError, UnicodeError):
            for *_, address in socket.getaddrinfo(name.encode(), None, type=socket.SOCK_STREAM):
                os.write(2, f"{name} {address[0]}\n".encode())
