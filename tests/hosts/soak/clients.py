"""The etcd clients: `EtcdPort` for a checked history, and `Visitors` for short connections.

Both must be used in the hosts' network.
"""

from __future__ import annotations

import base64
import random
import subprocess
import time
import urllib.request
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import grpc
import msgspec

from tests.hosts.package.hosts import ADDRESSES
from tests.hosts.package.machine import Machine
from tests.hosts.soak.workload import METRICS_PORT, PLAINTEXT_PORT, TLS_PORT
from tests.raftd.etcd.clients import Grpc
from tests.support.history import Operation

_USER = "soak"
_PASSWORD = "a-password-for-the-test"
_VALUE_BYTES = 20_000
_VISIT_S = 3
"""After this time, a visitor is killed, so that it leaves its watch, lease or lock behind."""


class EtcdPort(NamedTuple):
    """A node's etcd port, in the role of a `Node` for `Load`."""

    name: str

    def client(self, timeout_s: float) -> _Connection:
        return _Connection(self.name, timeout_s)


class _Connection:
    def __init__(self, node: str, timeout_s: float) -> None:
        self._node = node
        self._timeout_s = timeout_s
        self._grpc = Grpc(f"http://{ADDRESSES[node]}:{PLAINTEXT_PORT}")

    def close(self) -> None:
        self._grpc.close()

    def perform(self, operation: Operation, timeout_ms: int) -> Operation:
        """Carry out the operation, and return it with its times and its outcome."""
        call = time.monotonic_ns()
        timeout_s = self._timeout_s + timeout_ms / 1000
        try:
            if not self._is_connected():
                ending = {"outcome": "failed", "detail": "no connection"}
            else:
                ending = self._send(operation, timeout_s)
        except grpc.RpcError as error:
            ending = {"outcome": "unknown", "detail": error.details()}
        return msgspec.structs.replace(
            operation, call=call, returned=time.monotonic_ns(), node=self._node, **ending
        )

    def _is_connected(self) -> bool:
        """An operation that was never sent is much cheaper to check than an unknown one."""
        try:
            self._grpc.begin("Status", self._timeout_s).result()
        except grpc.RpcError:
            return False
        return True

    def _send(self, operation: Operation, timeout_s: float) -> dict[str, Any]:
        def call(method: str, **request: Any) -> dict[str, Any]:
            return self._grpc.begin(method, timeout_s, **request).result()

        key = operation.key.encode()
        value = (operation.value or "").encode()
        match operation.operation:
            case "get":
                return {"result": _value_in(call("Range", key=key))}
            case "put":
                call("Put", key=key, value=value)
            case "delete":
                call("DeleteRange", key=key)
            case "cas":
                expected = {"target": "VERSION", "version": 0}
                if operation.expected is not None:
                    expected = {"target": "VALUE", "value": operation.expected.encode()}
                response = call(
                    "Txn",
                    compare=[{"key": key, **expected}],
                    success=[{"request_put": {"key": key, "value": value}}],
                    failure=[{"request_range": {"key": key}}],
                )
                if not response.get("succeeded"):
                    current = _value_in(response["responses"][0]["response_range"])
                    return {"outcome": "mismatch", "result": current}
        return {}


def _value_in(response: dict[str, Any]) -> str | None:
    if "kvs" not in response:
        return None
    return base64.b64decode(response["kvs"][0]["value"]).decode()


class Visitors:
    """Runs etcdctl again and again, each time with a new TLS connection and a new login."""

    def __init__(self, host: Machine, directory: Path, chance: random.Random) -> None:
        host.run("raftctl", "clients", "add", _USER, "--all", "--password", text=_PASSWORD)
        self._authority = directory / "etcd-ca.pem"
        self._authority.write_text(host.until("raftctl clients ca"))
        self._chance = chance
        self.completed: Counter[str] = Counter()
        """How often each kind of visit has printed a result."""

    def visit(self) -> None:
        address = self._chance.choice(list(ADDRESSES.values()))
        value = self._chance.randbytes(_VALUE_BYTES // 2).hex()
        visits = {
            "put": ("put", "visitors/large", value),
            "list": ("get", "--prefix", ""),
            "watch": ("watch", "--prefix", "load/"),
            "lease": ("lease", "grant", "7"),
            "lock": ("lock", "--ttl=7", "visitors/lock"),
        }
        kind = self._chance.choice(list(visits))
        command = ["timeout", "--signal=KILL", str(_VISIT_S), "etcdctl"]
        command += [f"--endpoints=https://{address}:{TLS_PORT}", f"--cacert={self._authority}"]
        command += [f"--user={_USER}:{_PASSWORD}", *visits[kind]]
        done = subprocess.run(command, capture_output=True, check=False)
        self.completed[kind] += bool(done.stdout)

    def scrape(self) -> None:
        """Fetch each node's metrics, as Prometheus does."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for address in ADDRESSES.values():
            url = f"http://{address}:{METRICS_PORT}/metrics"
            with suppress(OSError), opener.open(url, timeout=1) as response:
                self.completed["scrape"] += bool(response.read())
