"""`Etcd`: a cluster of etcd (Debian's etcd-server), used through its JSON gateway."""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench.distance import Distance
from tests.bench.generator import Failed
from tests.bench.systems import NODES
from tests.raftd.etcd.authority import Authority
from tests.support.daemons.cluster import free_port
from tests.support.waiting import wait_until
from tests.system.clients.unpacking import etcd_of

NEWEST_FIRST = ("sid", "trixie", "bookworm")
QUOTA_BYTES = 8 << 30
ORPHANS_DIE = ("setpriv", "--pdeathsig", "KILL")


@functools.cache
def program() -> tuple[str, str]:
    """The path and the version of the etcd that ETCD names, or else of the newest one that runs
    here: Debian's are fetched into the user's cache. Raises Failed."""
    if named := os.environ.get("ETCD"):
        candidates = [named]
    else:
        candidates = ["etcd", *itertools.islice(filter(_version, _fetched()), 1)]
    versions = {each: version for each in candidates if (version := _version(each))}
    if not versions:
        raise Failed(
            f"ETCD={named} does not run"
            if named
            else "none could be fetched with apt, and none is in PATH; name one with ETCD="
        )
    newest = max(versions, key=versions.__getitem__)
    return newest, ".".join(map(str, versions[newest]))


def _fetched() -> Iterator[str]:
    for suite in NEWEST_FIRST:
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            yield str(etcd_of(suite) / "etcd")


def _version(path: str) -> tuple[int, ...]:
    """Empty if the program does not run, as when it needs a newer libc."""
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        said = subprocess.check_output([path, "--version"], text=True, stderr=subprocess.DEVNULL)
        if found := re.search(r"etcd Version: (\d+)\.(\d+)\.(\d+)", said):
            return tuple(map(int, found.groups()))
    return ()


class Etcd:
    """etcd with its defaults, except for a larger quota, as it keeps every version of each key."""

    name = "etcd"

    def __init__(
        self,
        directory: Path,
        nodes: int = NODES,
        *,
        tls: bool = False,
        distance: Distance | None = None,
    ) -> None:
        self.directory = directory
        self._ports = [(free_port(), free_port()) for _ in range(nodes)]
        self._processes: list[subprocess.Popen[bytes] | None] = [None] * nodes
        directory.mkdir(parents=True)
        self._tls = Authority(directory).settings() if tls else None
        self._tls_ports = [free_port() for _ in range(nodes)]
        self.client_keys = directory if tls else None
        self._listening = [distance.behind(port) if distance else port for _, port in self._ports]
        self._disk = distance.slow_disk if distance else ()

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
                    *(*self._disk, *mercy, program()[0], *tls, "--name", f"n{node}"),
                    *("--data-dir", str(self.directory / f"n{node}")),
                    *("--listen-client-urls", client, "--advertise-client-urls", client),
                    *("--listen-peer-urls", f"{scheme}://127.0.0.1:{self._listening[node]}"),
                    *("--initial-advertise-peer-urls", peer),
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
