"""The blocking connection: what it sends, what it accepts, and how it says what went wrong."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from raftd.client import protocol
from raftd.client.blocking import BlockingConnection as Connection
from raftd.client.errors import (
    CallError,
    Disconnected,
    NoDaemon,
    NotAdmitted,
    ProtocolViolation,
    TimedOut,
)
from tests.raftd.varlink.fake_node import FakeNode

PING = "org.example.Ping"


@contextmanager
def answering(path: Path, serve: Callable[[socket.socket], None]) -> Iterator[None]:
    """Accept one connection and call `serve` with it."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    listener.settimeout(10)

    def run() -> None:
        connection, _ = listener.accept()
        with connection, suppress(BrokenPipeError):  # the client has left
            serve(connection)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        thread.join(10)
        listener.close()
        assert not thread.is_alive()


def replying(*parts: bytes) -> Callable[[socket.socket], None]:
    """Receive one call, send the parts, and end the connection."""

    def serve(connection: socket.socket) -> None:
        while not connection.recv(65536).endswith(b"\0"):
            pass
        for part in parts:
            connection.sendall(part)

    return serve


def hanging(connection: socket.socket) -> None:
    """Never answer, and end when the client leaves."""
    while connection.recv(65536):
        pass


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "raftd.sock"


def test_calls_streams_and_errors_share_one_connection(live_path: Path, node: FakeNode) -> None:
    for _ in range(3):
        node.append()
    with Connection(live_path) as connection:
        version = connection.call(f"{protocol.NODE}.GetVersion")
        assert version["node"] == "node1"
        parts = list(connection.stream(f"{protocol.NODE}.ReadLog", {"count": 2}))
        assert [entry["index"] for part in parts for entry in part["entries"]] == [2, 3]
        with pytest.raises(CallError) as caught:
            connection.call(f"{protocol.KV}.Get", {"key": "QQ=="})
        assert caught.value.name == "io.raftd.KV.NotFound"
        assert caught.value.parameters == {"key": "QQ=="}
        assert str(caught.value) == "io.raftd.KV.NotFound (key QQ==)"
        assert connection.call(f"{protocol.NODE}.GetVersion") == version


@pytest.mark.system
def test_split_and_merged_replies_are_reassembled(path: Path) -> None:
    parts = [b'{"parameters":{"n":1},"contin', b'ues":true}\0{"parameters":{"n":2}}\0']
    with answering(path, replying(*parts)), Connection(path) as connection:
        assert list(connection.stream(PING)) == [{"n": 1}, {"n": 2}]


@pytest.mark.system
def test_a_missing_socket_is_reported(path: Path) -> None:
    with pytest.raises(NoDaemon, match="the socket does not exist") as caught:
        Connection(path)
    assert caught.value.path == str(path)


@pytest.mark.system
def test_a_socket_below_a_file_is_reported_as_missing(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(NoDaemon, match="the socket does not exist"):
        Connection(tmp_path / "file" / "raftd.sock")


@pytest.mark.system
def test_the_socket_of_a_killed_daemon_is_reported(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(path))
    with pytest.raises(NoDaemon, match="connection refused"):
        Connection(path)


@pytest.mark.system
def test_a_path_that_is_too_long_is_reported(tmp_path: Path) -> None:
    with pytest.raises(NoDaemon, match="longer than 107 bytes"):
        Connection(tmp_path / ("x" * 120))


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody who may not")
def test_a_socket_without_permission_raises_not_admitted(path: Path) -> None:
    script = (
        "import os, sys\n"
        "from raftd.client import blocking, errors\n"
        "os.setgid(65534); os.setuid(65534)\n"
        "try: blocking.BlockingConnection(sys.argv[1])\n"
        "except errors.NotAdmitted as error: print(error)\n"
    )
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        path.chmod(0o600)
        listener.listen()
        command = [sys.executable, "-c", script, str(path)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "not permitted to connect" in done.stdout, done.stderr


def test_not_permitted_says_what_to_do(path: Path) -> None:
    assert "adduser USER raftd" in str(NotAdmitted(str(path)))


@pytest.mark.system
def test_no_answer_in_time_ends_the_connection(path: Path) -> None:
    with answering(path, hanging), Connection(path, timeout=0.05) as connection:
        with pytest.raises(TimedOut, match=r"within 0\.05 s"):
            connection.call(PING)
        with pytest.raises(Disconnected, match="this connection has been closed"):
            connection.call(PING)


@pytest.mark.system
def test_a_server_that_does_not_read_times_out(path: Path) -> None:
    def reading_nothing(_: socket.socket) -> None:
        assert done.wait(10)

    done = threading.Event()
    with answering(path, reading_nothing), Connection(path, timeout=0.05) as connection:
        with pytest.raises(TimedOut):
            connection.call(PING, {"value": "x" * (8 << 20)})
        done.set()


@pytest.mark.system
def test_the_timeout_is_for_the_whole_reply(path: Path) -> None:

    def dripping(connection: socket.socket) -> None:
        connection.recv(65536)
        try:
            for _ in range(1000):
                connection.sendall(b" ")
                time.sleep(0.01)
        except OSError:
            pass

    with (
        answering(path, dripping),
        Connection(path, timeout=0.1) as connection,
        pytest.raises(TimedOut),
    ):
        connection.call(PING)


@pytest.mark.system
def test_connecting_to_a_busy_daemon_times_out(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen(0)
        with Connection(path), pytest.raises(TimedOut):
            Connection(path, timeout=0.05)


@pytest.mark.system
@pytest.mark.parametrize("reply", [b"", b'{"parameters":{"a":'])
def test_a_daemon_that_ends_before_its_answer_is_reported(path: Path, reply: bytes) -> None:
    with (
        answering(path, replying(reply)),
        Connection(path) as connection,
        pytest.raises(Disconnected, match="before responding"),
    ):
        connection.call(PING)


@pytest.mark.system
def test_the_reason_of_a_server_that_hangs_up_is_read(path: Path) -> None:
    """A server that refuses a connection answers before it is asked, and does not read."""

    def refusing(connection: socket.socket) -> None:
        connection.sendall(
            b'{"error":"io.raftd.Node.TooManyConnections","parameters":{"limit":5}}\0'
        )

    with answering(path, refusing), Connection(path) as connection:
        with pytest.raises(CallError) as caught:
            connection.call(PING, {"value": "x" * (8 << 20)})
        assert caught.value.name == protocol.TOO_MANY_CONNECTIONS


@pytest.mark.system
@pytest.mark.parametrize(
    "reply",
    [
        b"hello",
        b"[1]",
        b"\xff\xfe",
        b"[" * 100_000,
        b"",
        b'{"parameters":[]}',
        b'{"error":5}',
        b'{"parameters":{},"continues":true}',
    ],
)
def test_an_invalid_reply_is_reported(path: Path, reply: bytes) -> None:
    with (
        answering(path, replying(reply + b"\0")),
        Connection(path) as connection,
        pytest.raises(ProtocolViolation),
    ):
        connection.call(PING)


@pytest.mark.system
def test_an_endless_reply_is_reported(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "MAX_REPLY_BYTES", 1 << 20)

    def endless(connection: socket.socket) -> None:
        connection.recv(65536)
        try:
            while True:
                connection.sendall(b"x" * 65536)
        except OSError:
            pass

    with (
        answering(path, endless),
        Connection(path) as connection,
        pytest.raises(ProtocolViolation, match="longer than 1048576 bytes"),
    ):
        connection.call(PING)


@pytest.mark.system
def test_a_stream_can_bound_the_wait_for_each_reply(path: Path) -> None:
    def one_reply(connection: socket.socket) -> None:
        connection.sendall(b'{"parameters":{"n":1},"continues":true}\0')
        sent.set()
        hanging(connection)

    sent = threading.Event()
    with answering(path, one_reply), Connection(path) as connection:
        assert sent.wait(10)  # the bound is for the first reply, too
        stream = connection.stream(PING, reply_timeout=0.05)
        assert next(stream) == {"n": 1}
        with pytest.raises(TimedOut):
            next(stream)


@pytest.mark.system
def test_a_stream_that_is_left_closes_the_connection(path: Path) -> None:
    part = b'{"parameters":{"n":1},"continues":true}\0'
    with answering(path, replying(part, part)), Connection(path) as connection:
        stream = connection.stream(PING)
        assert next(stream) == {"n": 1}
        stream.close()  # type: ignore[attr-defined]
        with pytest.raises(Disconnected):
            connection.call(PING)


@pytest.mark.system
def test_calls_are_sent_as_varlink_defines_them(path: Path) -> None:
    calls: list[bytes] = []

    def recording(connection: socket.socket) -> None:
        for _ in range(2):
            calls.append(connection.recv(65536))
            connection.sendall(b'{"parameters":null}\0')

    with answering(path, recording), Connection(path) as connection:
        assert connection.call(PING, {"word": "é"}) == {}
        assert list(connection.stream(PING)) == [{}]
    first, second = (json.loads(call.removesuffix(b"\0")) for call in calls)
    assert first == {"method": PING, "parameters": {"word": "é"}}
    assert second == {"method": PING, "parameters": {}, "more": True}


@pytest.mark.system
def test_importing_it_needs_the_standard_library_only() -> None:
    script = "import sys, raftd.client as c; c.Client, c.Session; print(*sys.modules)"
    loaded = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    ).stdout.split()
    assert not {"trio", "msgspec", "pynng", "asyncio", "importlib.resources"} & set(loaded)
