"""Nodes on one host communicate over Unix sockets that only their user can open."""

from __future__ import annotations

import os
import socket
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest
import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.transport.transport import AddressInUse, CannotListen, Transport
from tests.raftd.transport.handlers import echo, unanswered
from tests.raftd.transport.wire import caller, eventually, transport, trouble

pytestmark = pytest.mark.system


@pytest.fixture
def path() -> Generator[Path, None, None]:
    """The path of a socket in a directory that everybody may enter, with a umask of 0."""
    umask = os.umask(0)
    with tempfile.TemporaryDirectory(prefix="raftd-test-") as directory:
        Path(directory).chmod(0o755)
        yield Path(directory) / "peer.sock"
    os.umask(umask)


async def test_a_call_returns_its_answer(path: Path) -> None:
    async with transport(echo, f"ipc://{path}") as server, caller() as client:
        assert server.address == f"ipc://{path}"
        client.set_peer("a", server.address)
        long = b"x" * (1 << 20)
        assert await eventually(lambda: client.call("a", long, 5)) == b"answer to " + long


async def test_no_other_user_can_connect(path: Path) -> None:
    async with transport(echo, f"ipc://{path}"):
        assert _mode(path) == 0o600
        if os.geteuid() == 0:
            with pytest.raises(PermissionError):
                _connect_as_nobody(path)


def _mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def _connect_as_nobody(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as stranger:
        os.seteuid(65534)
        try:
            stranger.connect(str(path))
        finally:
            os.seteuid(0)


async def test_the_socket_of_a_killed_node_is_replaced(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
        dead.listen()
    async with transport(echo, f"ipc://{path}") as server, caller() as client:
        client.set_peer("a", server.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"answer to x"


async def test_the_socket_of_a_living_node_is_left_alone(scheduler: Scheduler, path: Path) -> None:
    async with transport(echo, f"ipc://{path}") as server, caller() as client:
        with pytest.raises(AddressInUse, match="in use by another program"):
            await Transport(scheduler, server.address, max_message_bytes=100).serve(unanswered)
        client.set_peer("a", server.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"answer to x"


async def test_a_file_that_is_no_socket_is_left_alone(scheduler: Scheduler, path: Path) -> None:
    await trio.Path(path).write_text("precious")
    with trio.fail_after(10), pytest.raises(CannotListen, match="exists and is not a socket"):
        await Transport(scheduler, f"ipc://{path}", max_message_bytes=100).serve(unanswered)
    assert await trio.Path(path).read_text() == "precious"


async def test_a_missing_socket_is_reported(path: Path) -> None:
    address = f"ipc://{path}"
    async with caller() as client:
        assert await trouble(client, "a", address) == "no such file or directory"
        async with transport(echo, address):
            assert await trouble(client, "a", address) is None
