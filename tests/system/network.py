"""`Network`: gives each node a namespace and an address of its own, and connects them by a bridge.

    namespace raftd-PID-hub    a bridge; no address
    namespace raftd-PID-NAME   eth0, 10.213.0.N/24, connected to the bridge; nftables cuts links

Nothing outside these namespaces is changed, and no packet leaves them. This needs root, ip(8) and
nft(8). The next start removes namespaces of processes that were killed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

PREFIX = "raftd-"
_RULES = "table inet cuts { chain input { type filter hook input priority 0; }; }"


def require_namespaces() -> None:
    """Skip the test, with the reason, if this machine cannot do it."""
    if os.geteuid() != 0:
        pytest.skip("network namespaces need root")
    for tool in ("ip", "nft"):
        if shutil.which(tool) is None:
            pytest.skip(f"{tool} is not installed")
    probe = f"{PREFIX}{os.getpid()}-probe"
    tried = _run("ip", "netns", "add", probe)
    try:
        if tried.returncode == 0:
            tried = _run("ip", "netns", "exec", probe, "nft", _RULES)
        if tried.returncode != 0:
            pytest.skip(f"no network namespaces here: {tried.stderr.strip()}")
    finally:
        _run("ip", "netns", "delete", probe)


WINDOW = 16 << 10
"""The limit for the bytes on their way in one connection over a slow link."""


class Network:
    """Exists during `with`. All processes in it must have ended before."""

    def __init__(self, names: Iterable[str]) -> None:
        self.addresses = {name: f"10.213.0.{number}" for number, name in enumerate(names, start=1)}
        self._hub = f"{PREFIX}{os.getpid()}-hub"

    def namespace(self, name: str) -> str:
        return f"{PREFIX}{os.getpid()}-{name}"

    def wrapper(self, name: str) -> list[str]:
        """The beginning of a command that runs the rest of it in the network of `name`."""
        return ["ip", "netns", "exec", self.namespace(name)]

    def __enter__(self) -> Self:
        _remove_orphans()
        try:
            self._build()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._remove()

    def _build(self) -> None:
        _must("ip", "netns", "add", self._hub)
        _must("ip", "-n", self._hub, "link", "add", "bridge0", "type", "bridge")
        _must("ip", "-n", self._hub, "link", "set", "bridge0", "up")
        for name, address in self.addresses.items():
            own = self.namespace(name)
            _must("ip", "netns", "add", own)
            peer = ("peer", "name", f"to-{name}", "netns", self._hub)
            _must("ip", "-n", own, "link", "add", "eth0", "type", "veth", *peer)
            _must("ip", "-n", own, "address", "add", f"{address}/24", "dev", "eth0")
            _must("ip", "-n", own, "link", "set", "lo", "up")
            _must("ip", "-n", own, "link", "set", "eth0", "up")
            route = ("10.213.0.0/24", "dev", "eth0", "congctl", "cubic")  # Debian's default
            _must("ip", "-n", own, "route", "replace", *route)
            _must("ip", "-n", self._hub, "link", "set", f"to-{name}", "master", "bridge0", "up")
            self._nft(name, _RULES)

    def _remove(self) -> None:
        for namespace in (*map(self.namespace, self.addresses), self._hub):
            _run("ip", "netns", "delete", namespace)

    def _nft(self, name: str, rule: str) -> None:
        _must(*self.wrapper(name), "nft", rule)

    def cut(self, source: str, target: str, above_bytes: int = 0) -> None:
        """Drop the packets above this size that `source` sends to `target`, but not those that it
        gets from there."""
        packets = f"ip saddr {self.addresses[source]} ip length > {above_bytes}"
        self._nft(target, f"add rule inet cuts input {packets} drop")

    def reject(self, sources: Iterable[str], target: str, port: int) -> None:
        """Reset the connections from `sources` to this port of `target`, and refuse new ones."""
        addresses = ", ".join(self.addresses[source] for source in sources)
        packets = f"ip saddr {{ {addresses} }} tcp dport {port}"
        self._nft(target, f"add rule inet cuts input {packets} reject with tcp reset")

    def slow_down(self, name: str, kbit: int) -> None:
        """Limit what is sent to `name`, to so many kbit/s. Call this before `name` is started: it
        then accepts only a little data at a time, so that no packets are lost. Otherwise the test
        would depend on luck."""
        window = f"echo 4096 {WINDOW} {WINDOW} > /proc/sys/net/ipv4/tcp_rmem"
        _must(*self.wrapper(name), "sh", "-c", window)
        shaper = ("tbf", "rate", f"{kbit}kbit", "burst", "8kb", "limit", f"{16 * WINDOW}")
        queue = ("tc", "-n", self._hub, "qdisc", "add", "dev", f"to-{name}", "root", *shaper)
        done = _run(*queue) if shutil.which("tc") else None
        if done is None or done.returncode != 0:
            pytest.skip(f"no slow links here: {done.stderr.strip() if done else 'no tc(8)'}")

    def isolate(self, name: str) -> None:
        """Cut all links of this node, in both directions."""
        for other in self.addresses:
            if other != name:
                self.cut(other, name)
                self.cut(name, other)

    def heal(self) -> None:
        """Repair all links."""
        for name in self.addresses:
            self._nft(name, "flush chain inet cuts input")


def _remove_orphans() -> None:
    for line in _run("ip", "netns", "list").stdout.splitlines():
        name = line.split()[0] if line else ""
        pid = name.removeprefix(PREFIX).partition("-")[0]
        if name.startswith(PREFIX) and pid.isdigit() and not Path("/proc", pid).exists():
            _run("ip", "netns", "delete", name)


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, check=False)


def _must(*command: str) -> None:
    done = _run(*command)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr.strip()}"
