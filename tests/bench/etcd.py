"""`Etcd`: a cluster of etcd (Debian's etcd-server), used through its JSON gateway."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from tests.bench.systems import NODES
from tests.etcd.authority import Authority
from tests.package.debian import cache
from tests.system.cluster import free_port
from tests.system.waiting import wait_until

QUOTA_BYTES = 8 << 30
ORPHANS_DIE = ("setpriv", "--pdeathsig", "KILL")


def program():
    """The one that ETCD names, or etcd 3.5 if `make test-clients` has fetched it, or the one in
    PATH."""
    fetched = cache() / "trixie_etcd-client_etcd-server" / "usr" / "bin" / "etcd"
    return os.environ.get("ETCD") or (str(fetched) if fetched.exists() else "etcd")


class Etcd:
    """etcd with its defaults, except for a larger quota, as it keeps every version of each key."""

    name = "etcd"

    def __init__(self, directory: Path, nodes: int = NODES, *, tls: bool = False) -> None:
        self.directory = directory
        self._ports = [(free_port(), free_port()) for _ in range(nodes)]
        self._processes: list[subprocess.Popen[bytes] | None] = [None] * nodes
        directory.mkdir(parents=True)
        self._tls = Authority(directory).settings() if tls else None
        self._tls_ports = [free_port() for _ in range(nodes)]

    def start(self) -> None:
        for node, process in enumerate(self._processes):
            if process is None:
                self.start_node(node)
        self.leader()

    def start_node(self, node: int) -> None:
        scheme = "https" if self._tls else "http"
        peers = [f"{scheme}://127.0.0.1:{port}" for _, port in self._ports]
        client, peer, tls = f"http://{self.target(node)}", peers[node], []
        everybody = ",".join(f"n{number}={url}" for number, url in enumerate(peers))
        if self._tls:
            client += f",https://{self.grpc_target(node)}"
            for side in ("--", "--peer-"):
                tls += [f"{side}client-cert-auth", f"{side}trusted-ca-file={self._tls['ca_file']}"]
                tls += [
                    f"{side}{each}-file={self._tls[f'{each}_file']}" for each in ("cert", "key")
                ]
        mercy = ORPHANS_DIE if shutil.which(ORPHANS_DIE[0]) else ()
        with (self.directory / f"n{node}.log").open("ab") as log:
            self._processes[node] = subprocess.Popen(
                [
                    *(*mercy, program(), *tls, "--name", f"n{node}"),
                    *("--data-dir", str(self.directory / f"n{node}")),
                    *("--listen-client-urls", client, "--advertise-client-urls", client),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                    *("--initial-cluster", everybody),
                    *("--quota-backend-bytes", str(QUOTA_BYTES), "--logger", "zap"),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={key: value for key, value in os.environ.items() if key[:5] != "ETCD_"},
                start_new_session=True,
            )

    def leader(self) -> int:
        def agreed() -> list[int] | None:
            said, own = set(), {}
            for node, process in enumerate(self._processes):
                if process is not None:
                    status = self._status(node)
                    if status is None:
                        return None
                    said.add(status.get("leader"))
                    own[status["header"]["member_id"]] = node
            leader = said.pop()
            return [own[leader]] if not said and leader in own else None

        return wait_until(agreed, "etcd has a leader")[0]

    def target(self, node: int) -> str:
        return f"127.0.0.1:{self._ports[node][0]}"

    def grpc_target(self, node):
        return f"127.0.0.1:{self._tls_ports[node]}" if self._tls else self.target(node)

    def pids(self) -> list[int]:
        return [process.pid for process in self._processes if process is not None]

    def kill(self, node: int) -> None:
        process = self._processes[node]
        if process is not None:
            process.send_signal(signal.SIGKILL)
            process.wait()
            self._processes[node] = None

    def applied(self, node: int) -> int | None:
        status = self._status(node)
        return None if status is None else int(status.get("raftAppliedIndex", 0))

    def put(self, node: int, key: str) -> bool:
        with contextlib.suppress(OSError, ValueError):
            self._ask(node, "/v3/kv/put", {"key": key, "value": "eA=="})
            return True
        return False

    def forget_state(self, node: int) -> bool:
        return False

    def close(self) -> None:
        for node in range(len(self._processes)):
            self.kill(node)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _status(self, node: int) -> dict[str, Any] | None:
        with contextlib.suppress(OSError, ValueError):
            return self._ask(node, "/v3/maintenance/status", {})
        return None

    def _ask(self, node: int, path: str, body: object) -> dict[str, Any]:
        """Raises OSError or ValueError."""
        request = urllib.request.Request(
            f"http://{self.target(node)}{path}", json.dumps(body).encode()
        )
        with urllib.request.urlopen(request, timeout=5) as answer:
            found: dict[str, Any] = json.load(answer)
        return found
