"""`Cluster`: several real raftd processes, on loopback or in their own network namespaces."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from tests.support.daemons.client import CallError, NoAnswer, NoConnection
from tests.support.daemons.node import Node
from tests.support.stalls.timeouts import is_timeout
from tests.support.waiting import PATIENCE_S, wait_until

STEADY: dict[str, Any] = {"election_timeout_ms": [5000, 6000]}
"""Settings under which a leader survives a stall of 3 s. With the default timeouts, every stall of
2 s causes an election. Use these only if the test is about what one particular leader does."""
LOG_TAIL_LINES = 60
KEEP = "RAFTD_TESTS_KEEP"
"""An environment variable. If it is set, the directories of clusters are kept."""
PORTS = 500
"""As many for each process of tests."""


class Cluster:
    """`nodes` by name, node1 to nodeN. At the end of `with`, all processes and files are
    removed."""

    def __init__(
        self,
        size: int,
        *,
        addresses: Mapping[str, str] | None = None,
        label: str = "test",
        **settings: Any,
    ) -> None:
        """`settings` are for the configuration of every node."""
        names = [f"node{number}" for number in range(1, size + 1)]
        members = dict(addresses or {name: f"tcp://127.0.0.1:{free_port()}" for name in names})
        # Not pytest's own directory, because the path of a socket has at most 107 bytes.
        self.directory = Path(tempfile.mkdtemp(prefix="raftd-test-"))
        self._entered = False
        self.nodes: dict[str, Node] = {}
        self.belongings = ExitStack()
        """Closed after all processes have ended and before the directory is removed."""
        for name in names:
            own = {
                "name": name,
                "listen": members[name],
                "advertise": members[name],
                "allow_plaintext": any(url.startswith("tcp://") for url in members.values()),
                "cluster": label,
                "log": "debug,transport=info,varlink=info",
                "limits": {"segment_bytes": 4 << 20, "snapshot_log_bytes": 64 << 20},
                **settings,
                "members": members,
            }
            self.nodes[name] = Node(self.directory / name, own)

    def __enter__(self) -> Self:
        self._entered = True
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            if error is None or is_timeout(error):  # a crash must not pass for a timeout
                self.check_health()
        except AssertionError as failure:
            failure.add_note(self.logs())
            raise
        finally:
            if error is not None:
                error.add_note(self.logs())
            self.close()

    def close(self) -> None:
        self.kill_all()
        self.belongings.close()
        if KEEP not in os.environ:
            shutil.rmtree(self.directory)

    def check_health(self) -> None:
        """Check that no node has ended by itself, and that no log contains a traceback."""
        for node in self.nodes.values():
            assert not node.died, f"{node.name} ended by itself, with status {node.returncode}"
            assert "Traceback" not in node.log, f"{node.name} logged a traceback"

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    @property
    def running(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.running]

    def others(self, *but: Node) -> list[Node]:
        return [node for node in self.nodes.values() if node not in but]

    def start(self) -> Self:
        """Start all nodes that do not run, and wait until they have a leader that can write. If
        they form a new cluster of the current release, also wait until it has settled."""
        is_new = not any(
            (node.data / "wal").exists() or "PYTHONPATH" in node.environment for node in self
        )
        try:
            for node in self.nodes.values():
                if not node.running:
                    node.start()
            self.wait_for_leader()
            if is_new:
                self._wait_until_settled()
        except BaseException as error:
            if not self._entered:  # otherwise __exit__ adds them
                error.add_note(self.logs())
                self.close()
            raise
        return self

    def kill_all(self) -> None:
        for node in self.nodes.values():
            node.kill()

    def wait_for_leader(
        self, among: Iterable[Node] | None = None, patience: float = PATIENCE_S
    ) -> Node:
        """Wait until all of `among` (default: all running nodes) follow one writable leader."""
        nodes = list(among) if among is not None else self.running

        def agreed() -> Node | None:
            leaders: set[str] = set()
            for node in nodes:
                assert node.running, f"{node.name} ended with status {node.returncode}"
                status = node.status()
                if status is None or not status["writable"]:
                    return None
                leaders.add(f"{status['leader']} {status['term']}")
            return self.nodes[leaders.pop().split()[0]] if len(leaders) == 1 else None

        names = " ".join(node.name for node in nodes)
        return wait_until(agreed, f"{names} have one leader and can write", patience)

    def wait_until_writable(self, node: Node, key: str = "probe", value: str = "x") -> None:
        """Wait until a put at `node` succeeds."""

        def done() -> bool:
            try:
                with node.client() as client:
                    client.put(key, value, 2000)
            except (NoConnection, NoAnswer, CallError):
                return False
            return True

        wait_until(done, f"{node.name} takes a write")

    def wait_until_converged(
        self, among: Iterable[Node] | None = None, patience: float = PATIENCE_S
    ) -> None:
        """Wait until all nodes have applied the same index, which is also the end of their logs."""
        nodes = list(among) if among is not None else self.running

        def same() -> bool:
            seen: set[tuple[int, int]] = set()
            for node in nodes:
                status = node.status()
                if status is None:
                    return False
                own = next(each for each in status["members"] if each["name"] == node.name)
                seen.add((own["last_index"], own["applied_index"]))
            return len(seen) == 1 and len(set(next(iter(seen)))) == 1

        wait_until(same, "all have applied the same log", patience)

    def _wait_until_settled(self) -> None:
        """Wait until all have applied the entry that raises the feature level. The leader of a new
        cluster writes that entry soon after its election."""

        def has_risen() -> bool:
            with self.running[0].client() as client:
                entries = client.call("Node.ReadLog", count=100)["entries"]
            return any(each["kind"] == "features" for each in entries)

        wait_until(has_risen, "the feature level is raised")
        self.wait_until_converged()

    def logs(self) -> str:
        """The ends of all logs, for the message of a failure."""
        parts = []
        for node in self.nodes.values():
            lines = node.log.splitlines()
            state = "running" if node.running else f"exit status {node.returncode}"
            parts.append(f"=== {node.name} ({state}), {len(lines)} lines, the last ones:")
            parts += lines[-LOG_TAIL_LINES:]
        return "\n".join(parts)


def free_port() -> int:
    """A loopback port that is free and that no other test gets, in whichever process it runs."""
    for port in _own_ports():
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise RuntimeError("no free port found")


@cache
def _own_ports() -> Iterator[int]:
    """The ports of this process, each of them once.

    They are below those that the kernel gives to outgoing connections: a node that dials a dead
    node's port could otherwise be connected with itself.
    """
    ephemeral = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()
    for first in range(10_000, min(int(ephemeral[0]), 32768) - PORTS, PORTS):
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0raftd-tests-ports-{first}")
        except OSError:  # another process of tests has them
            claim.close()
        else:
            claim.detach()  # stays open, and so the name is taken, until this process ends
            return iter(range(first, first + PORTS))
    raise RuntimeError("other tests have all ports")
