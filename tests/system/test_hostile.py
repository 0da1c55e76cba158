"""Bytes that no client and no peer would send, on the peer port and the Unix socket."""

from __future__ import annotations

import contextlib
import random
import socket
import struct
import time
from pathlib import Path

import pytest

from raftd.api.base.limits import Limits
from tests.support.certificates import needs_openssl
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.load import read_back
from tests.support.daemons.node import Node
from tests.support.daemons.undisturbed import undisturbed
from tests.support.history import Recorder
from tests.support.processes import memory
from tests.support.waiting import wait_until
from tests.system.certified import issue

SP_REQUEST = b"\x00SP\x00\x00\x30\x00\x00"
"""The handshake of a request socket (SP protocol mapping for TCP, protocol 48)."""
MAX_RESIDENT_BYTES = 400 << 20
FILES = 512
"""The number of files that the process may open."""
SOME_MORE = 48 << 20


def test_a_node_survives_hostile_bytes_on_the_peer_port() -> None:
    """pitfall 13, 74, 77: the node keeps running and responding, and needs little memory."""
    dice = random.Random(11)
    with Cluster(3, **STEADY).start() as cluster, undisturbed(cluster) as leader:
        cluster.wait_until_writable(leader, "a", "1")
        host, port = leader.settings["listen"].removeprefix("tcp://").split(":")
        for data in _peer_garbage(dice):
            with socket.create_connection((host, int(port)), timeout=10) as connection:
                _send_and_listen(connection, data)
        idle = [socket.create_connection((host, int(port)), timeout=10) for _ in range(100)]
        for connection in idle:
            connection.close()
        _still_well(cluster, leader)


@needs_openssl
@pytest.mark.parametrize("scheme", ["tcp", "tls+tcp"])
def test_a_node_survives_more_idle_connections_than_it_may_open_files(scheme: str) -> None:
    """pitfall 74: the connections send nothing, half a handshake, or only a handshake.

    The node keeps working, can open files for its log, and accepts connections from other members.
    """
    addresses = {f"node{n}": f"{scheme}://127.0.0.1:{free_port()}" for n in (1, 2, 3)}
    limits = {"entry_bytes": 64 << 10, "append_bytes": 64 << 10, "segment_bytes": 256 << 10}
    with Cluster(3, addresses=addresses, limits=limits) as cluster:
        issue(cluster)
        node, other, _ = cluster
        node.wrapper = ("prlimit", f"--nofile={FILES}:{FILES}")
        cluster.start()
        port = int(addresses[node.name].rpartition(":")[2])
        with contextlib.ExitStack() as held:
            strangers = [held.enter_context(socket.socket()) for _ in range(FILES)]
            for number, stranger in enumerate(strangers):
                stranger.settimeout(60)
                stranger.connect(("127.0.0.1", port))
                with contextlib.suppress(OSError):  # closed already
                    stranger.sendall((b"", b"\0", b"\x16\x03\x01\x02\0\1", SP_REQUEST)[number % 4])
            other.kill()
            other.start()
            for number in range(30):
                cluster.wait_until_writable(node, f"{number}", "x" * 50_000)
            cluster.wait_until_converged()
            for number, stranger in enumerate(strangers):
                if scheme == "tcp" and number % 4 == 3:
                    continue  # that was the whole handshake
                with contextlib.suppress(ConnectionError):
                    while stranger.recv(100):
                        pass


def test_a_node_survives_hostile_bytes_on_the_unix_socket() -> None:
    """pitfall 77: also from many clients at once, incomplete, and by clients that never read."""
    dice = random.Random(12)
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        cluster.wait_until_writable(node, "a", "1")
        for data in _client_garbage(dice):
            with _connect(node) as connection:
                _send_and_listen(connection, data)
        with contextlib.ExitStack() as open_connections:
            for number in range(200):
                connection = open_connections.enter_context(_connect(node))
                with contextlib.suppress(OSError):
                    connection.sendall(b'{"method":"io.raftd.Node.GetStat'[: number % 30])
            reader = open_connections.enter_context(_connect(node))
            reader.settimeout(0.2)
            call = b'{"method":"io.raftd.Node.GetStatus"}\0'
            with contextlib.suppress(OSError):
                for _ in range(2000):  # pipelined, and no answer is ever read
                    reader.sendall(call * 10)
            _still_well(cluster, node)


def test_incomplete_calls_stay_within_the_memory_limit() -> None:
    """The memory is freed afterwards, and returned to the system."""
    part = b"x" * (3 << 20)
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        cluster.wait_until_writable(node, "a", "1")
        before = memory(node.pid).anonymous
        for _ in range(2):
            with contextlib.ExitStack() as open_connections:
                clients = [open_connections.enter_context(_connect(node)) for _ in range(300)]
                for start in range(0, len(part), 1 << 16):
                    for client in clients:
                        with contextlib.suppress(OSError):  # refused
                            client.sendall(part[start : start + (1 << 16)])
        _still_well(cluster, node)
        assert memory(node.pid).peak < before + Limits().memory_bytes + SOME_MORE
        wait_until(lambda: memory(node.pid).anonymous < before + SOME_MORE, "memory was returned")


def _peer_garbage(dice: random.Random) -> list[bytes]:
    noise = [dice.randbytes(dice.randrange(1, 300)) for _ in range(30)]
    huge = struct.pack(">Q", 2**62)
    return [
        b"",
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        SP_REQUEST,
        SP_REQUEST + huge,
        SP_REQUEST + huge + b"x" * 100_000,
        SP_REQUEST + struct.pack(">Q", 2**63 + 5) + b"x",
        SP_REQUEST + struct.pack(">Q", 100) + b"only some",
        *noise,
        *(
            SP_REQUEST + struct.pack(">Q", len(each) + 4) + b"\x80\x00\x00\x01" + each
            for each in noise
        ),
    ]


def _client_garbage(dice: random.Random) -> list[bytes]:
    noise = [dice.randbytes(dice.randrange(1, 300)) + b"\0" for _ in range(30)]
    method = b'"method":"io.raftd.KV.Put"'
    return [
        b"",
        b"\0",
        b"\0" * 1000,
        b"{}\0",
        b"[]\0",
        b"null\0",
        b'"\xff\xfe"\0',
        b"[" * 100_000 + b"\0",
        b'{"method":5}\0',
        b'{"method":"io.raftd.KV.Put","parameters":7}\0',
        b"{" + method + b',"parameters":{"key":"not base64!","value":"YQ=="}}\0',
        b"{" + method + b',"parameters":{"key":"YQ==","value":"YQ==","timeout_ms":-1}}\0',
        b"{" + method + b',"parameters":{"key":"YQ==","value":"YQ==","timeout_ms":1e400}}\0',
        b"{" + method + b',"parameters":{"key":"YQ==","value":true}}\0',
        b'{"method":"io.raftd.Node.GetLogEntry","parameters":{"index":-1}}\0',
        b'{"method":"io.raftd.Node.GetLogEntry","parameters":{"index":18446744073709551616}}\0',
        b'{"method":"io.raftd.Node.ReadLog","parameters":{"count":9223372036854775807}}\0',
        b"x" * (8 << 20),
        b'{"method":"' + b"m" * (8 << 20) + b'"}\0',
        *noise,
    ]


def _connect(node: Node) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(10)
    connection.connect(str(node.socket))
    return connection


def _send_and_listen(connection: socket.socket, data: bytes) -> None:
    """The daemon may answer, or close the connection at any time."""
    with contextlib.suppress(OSError):
        connection.sendall(data)
        connection.settimeout(0.05)
        connection.recv(65536)


def _still_well(cluster: Cluster, node: Node) -> None:
    assert node.running
    assert read_back(node, ["a"], Recorder()) == {"a": "1"}
    cluster.wait_until_writable(node, "b", str(time.monotonic_ns()))
    for line in (node.log_file.parent / "log").read_text().splitlines():
        assert len(line) < 2000, "no hostile bytes in the log"
    pages = int(_proc(node, "statm").split()[1])
    assert pages * 4096 < MAX_RESIDENT_BYTES


def _proc(node: Node, name: str) -> str:
    return Path(f"/proc/{node.pid}/{name}").read_text()
