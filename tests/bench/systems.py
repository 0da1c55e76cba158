"""`Cluster`: the common interface of the clusters on loopback that are compared. `Raftd` is one."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Protocol

from raftd.state_machine import features
from tests.bench.distance import Distance
from tests.raftd.etcd.authority import Authority
from tests.support.daemons.client import CallError, NoAnswer, NoConnection
from tests.support.daemons.cluster import free_port
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until

NODES = 3
ELECTION_TIMEOUT_MS = (1000, 2000)
"""raftd's default. etcd has the same: one second, and up to one more at random."""


class Cluster(Protocol):
    """The nodes have numbers from 0."""

    name: str
    client_keys: Path | None
    """the directory with the keys for etcd's generator, if that needs TLS"""

    def start(self) -> None:
        """Start all nodes that do not run, and wait for a leader."""

    def start_node(self, node: int) -> None:
        """Start a node without waiting for it."""

    def leader(self) -> int:
        """Wait until all running nodes agree on a leader."""

    def target(self, node: int) -> str:
        """The address of a node for the load generator."""

    def grpc_target(self, node: int) -> str:
        """The same for etcd's generator."""

    def pids(self) -> list[int]:
        """The process ids of all nodes. All must run."""

    def kill(self, node: int) -> None:
        """Send SIGKILL."""

    def applied(self, node: int) -> int | None:
        """The index of the last entry that it has applied, or None if it does not answer."""

    def put(self, node: int, key: str) -> bool:
        """True if the put was acknowledged. Returns within seconds."""

    def forget_state(self, node: int) -> bool:
        """Delete what a stopped node can rebuild from its log. Returns False if it cannot do
        that."""

    def close(self) -> None:
        """Kill all nodes and delete their files."""


class Raftd:
    """raftd with its defaults. `settings` are added to the configuration."""

    def __init__(
        self,
        directory: Path,
        nodes: int = NODES,
        *,
        name: str = "raftd",
        source: Path | None = None,
        addresses: str = "tcp",
        grpc: bool = False,
        distance: Distance | None = None,
        **settings: Any,
    ) -> None:
        """`source` is the tree of the raftd to run; the default is this one. `addresses` is tcp,
        tls or ipc. With `grpc`, the nodes have etcd ports."""
        self.name = name
        self.directory = directory
        names = [f"node{number}" for number in range(1, nodes + 1)]
        if addresses == "ipc":
            members = {name: f"ipc://{directory}/{name}/peer.sock" for name in names}
        else:
            scheme = "tls+tcp" if addresses == "tls" else "tcp"
            members = {name: f"{scheme}://127.0.0.1:{free_port()}" for name in names}
        if addresses == "tls":
            command = ["raftd", "certificates", "--directory", directory / "tls", *names]
            subprocess.run([sys.executable, "-m", *command], capture_output=True, check=True)
        self.nodes = [
            Node(
                directory / name,
                {
                    "name": name,
                    "listen": members[name],
                    "advertise": members[name],
                    "allow_plaintext": True,
                    "log": "info",
                    **settings,
                    "members": members,
                },
            )
            for name in names
        ]
        self._tls = Authority(directory).settings() if grpc and addresses == "tls" else None
        self.client_keys = directory if self._tls else None
        self._is_this_tree = source is None
        for node in self.nodes:
            if distance:
                host, _, port = node.settings["listen"].rpartition(":")
                node.settings["listen"] = f"{host}:{distance.behind(int(port))}"
                node.wrapper = distance.slow_disk
            if self._tls:
                node.settings["etcd"] = self._tls | {"listen": f"https://127.0.0.1:{free_port()}"}
            elif grpc:
                url = f"http://127.0.0.1:{free_port()}"
                node.settings["etcd"] = {"listen": url, "allow_plaintext": True}
            if source:
                node.environment["PYTHONPATH"] = str(source.absolute())
            if addresses == "tls":
                shutil.copytree(directory / "tls", node.directory / "tls")

    def start(self) -> None:
        for node in self.nodes:
            if not node.running:
                node.start()
        leader = self.leader()
        if self._is_this_tree:
            wait_until(
                lambda: self._feature_level(leader) == features.SUPPORTED,
                "the cluster uses the newest feature level",
            )
        if self._tls:
            raftctl = [sys.executable, "-m", "raftctl", "--socket", self.target(leader)]
            admit = [*raftctl, "clients", "add", "server", "--all"]
            wait_until(
                lambda: not subprocess.run(admit, capture_output=True, check=False).returncode,
                "the generator is admitted",
            )

    def _feature_level(self, node: int) -> float:
        with self.nodes[node].client() as client:
            metrics = client.call("Node.GetMetrics")["metrics"]
        (level,) = (each for each in metrics if each["name"] == "raftd_feature_level")
        return level["samples"][0]["value"]

    def start_node(self, node: int) -> None:
        self.nodes[node].start()

    def leader(self) -> int:
        names = [node.name for node in self.nodes]

        def agreed() -> list[int] | None:
            said = set()
            for node in self.nodes:
                assert not node.died, f"{node.name} ended by itself:\n{node.log[-1000:]}"
                if node.running:
                    status = node.status()
                    if status is None or not status["writable"]:
                        return None
                    said.add(status["leader"])
            return [names.index(said.pop())] if len(said) == 1 else None

        return wait_until(agreed, f"{self.name} has a leader")[0]

    def target(self, node: int) -> str:
        return str(self.nodes[node].socket)

    def grpc_target(self, node):
        return self.nodes[node].settings["etcd"]["listen"].partition("//")[2]

    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes]

    def kill(self, node: int) -> None:
        self.nodes[node].kill()

    def applied(self, node: int) -> int | None:
        status = self.nodes[node].status()
        if status is None:
            return None
        name = self.nodes[node].name
        index = next(each for each in status["members"] if each["name"] == name)["applied_index"]
        return None if index is None else int(index)

    def put(self, node: int, key: str) -> bool:
        try:
            with self.nodes[node].client() as client:
                client.put(key, "x", 5000)
        except (NoConnection, NoAnswer, CallError):
            return False
        return True

    def forget_state(self, node: int) -> bool:
        shutil.rmtree(self.nodes[node].data / "state")
        return True

    def close(self) -> None:
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.directory, ignore_errors=True)
