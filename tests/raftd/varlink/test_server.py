"""The whole server: which connections it accepts, how it starts, and how it stops."""

from __future__ import annotations

import errno
import os
import resource
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftd.api.base.limits import Memory
from raftd.client.blocking import BlockingConnection
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owner
from raftd.varlink import protocol
from raftd.varlink.server import Limits, SocketError, SocketInUse, _Server, owner_of, serve
from tests.raftd.varlink.clients import (
    PUT,
    READ_LOG,
    VERSION,
    RawClient,
    call_bytes,
    connect,
    error_name,
    serving,
)
from tests.raftd.varlink.fake_node import FakeNode, handlers_of

TRANSFER = f"{protocol.NODE}.TransferLeadership"
SOMEBODY = 1_000_000


@pytest.fixture
def many_files() -> Iterator[None]:
    """Allows this process to open a few thousand files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 4000:
        pytest.skip(f"this user may open only {hard} files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4000), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.system
async def test_connections_over_the_limit_are_refused(
    path: Path, node: FakeNode, many_files: None, caplog: pytest.LogCaptureFixture
) -> None:
    limits = Limits(connections=100)
    async with serving(path, node, limits=limits, owner_of=lambda _: Owner(SOMEBODY, 1)):
        clients = [await connect(path) for _ in range(2200)]
        for client in clients[:100]:
            assert error_name(await client.call(VERSION)) is None
        for client in clients[100:]:
            reply = await client.receive()
            assert reply == {"error": protocol.TOO_MANY_CONNECTIONS, "parameters": {"limit": 100}}
            assert await client.receive() is None
        assert caplog.text.count("connection limit of 100 reached") == 1
        for client in clients[:50]:
            await client.close()
        await wait_all_tasks_blocked()
        later = [await connect(path) for _ in range(50)]
        for client in later:
            assert error_name(await client.call(VERSION)) is None
        assert error_name(await (await connect(path)).receive()) == "TooManyConnections"
        for client in clients + later:
            await client.close()


@pytest.mark.system
async def test_a_refused_client_that_has_sent_its_call_already_reads_why(
    path: Path, node: FakeNode
) -> None:
    async with serving(path, node, limits=Limits(connections=0)):
        client = socket.socket(socket.AF_UNIX)
        client.connect(str(path))
        client.send(call_bytes(VERSION))
        raw = RawClient(trio.SocketStream(trio.socket.from_stdlib_socket(client)))
        assert error_name(await raw.receive()) == "TooManyConnections"
        assert await raw.receive() is None
        await raw.close()


@pytest.mark.system
async def test_the_process_with_the_most_connections_loses_one(path: Path, node: FakeNode) -> None:
    owners = iter([Owner(1, 1)] * 4 + [Owner(2, 2), Owner(1, 3), Owner(2, 2), Owner(1, 1)])
    async with serving(path, node, limits=Limits(connections=4), owner_of=lambda _: next(owners)):
        many = [await connect(path) for _ in range(4)]
        for client in many:
            assert error_name(await client.call(VERSION)) is None
        await many[0].send(call_bytes(READ_LOG, {"follow": True, "first": 9}, more=True))
        others = [await connect(path) for _ in range(3)]
        for client in others:
            assert error_name(await client.call(VERSION)) is None
        assert error_name(await (await connect(path)).receive()) == "TooManyConnections"


@pytest.mark.system
@pytest.mark.parametrize(
    ("uid", "allowed"), [(0, True), (os.geteuid(), True), (SOMEBODY, False), (2**32 - 1, False)]
)
async def test_only_root_and_the_daemons_user_are_privileged(
    path: Path, node: FakeNode, uid: int, allowed: bool
) -> None:
    reloads: list[None] = []
    async with serving(
        path, node, owner_of=lambda _: Owner(uid, 1), reload=lambda: reloads.append(None)
    ):
        client = await connect(path)
        denied = None if allowed else "PermissionDenied"
        assert error_name(await client.call(TRANSFER, {"name": "node2"})) == denied
        assert error_name(await client.call(f"{protocol.NODE}.Reload")) == denied
        assert error_name(await client.call(PUT, {"key": "YQ==", "value": ""})) is None
        for method in ("GetStatus", "GetVersion", "GetLogInfo", "ReadLog"):
            assert error_name(await client.call(f"{protocol.NODE}.{method}")) is None
    assert len(node.targets) == len(reloads) == int(allowed)
    assert node.proposals[0].uid == uid


@pytest.mark.system
async def test_the_kernel_identifies_the_caller(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        await (await connect(path)).call(PUT, {"key": "YQ==", "value": ""})
    assert node.proposals[0].uid == os.geteuid()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert owner_of(ours) == (os.geteuid(), os.getpid())


class CrowdedListener(socket.socket):
    """Fails like accept(2) in a process with too many open files."""

    def __init__(self) -> None:
        super().__init__(socket.AF_UNIX)
        self.accepts = 0
        self.failures = [
            errno.EMFILE,
            errno.ENFILE,
            errno.ENOMEM,
            errno.ECONNABORTED,
            errno.EMFILE,
        ]

    def accept(self) -> tuple[socket.socket, object]:
        self.accepts += 1
        if self.failures:
            number = self.failures.pop(0)
            raise OSError(number, os.strerror(number))
        return super().accept()


@pytest.mark.system
async def test_clients_wait_while_too_many_files_are_open(
    scheduler: Scheduler,
    path: Path,
    node: FakeNode,
    autojump_clock: MockClock,
    caplog: pytest.LogCaptureFixture,
) -> None:
    server = _Server(scheduler, handlers_of(node), Limits(), owner_of)
    with CrowdedListener() as listener:
        listener.setblocking(False)
        listener.bind(str(path))
        listener.listen()
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run_connections)
            nursery.start_soon(server.accept, listener)
            start = trio.current_time()
            client = await connect(path)
            assert error_name(await client.call(VERSION)) is None
            assert trio.current_time() - start == pytest.approx(0.4)
            assert listener.accepts < 10
            server.stop()
            nursery.cancel_scope.cancel()
    assert caplog.text.count("cannot accept connections: Too many open files") == 1


# Start and end


def is_gone(path: Path) -> bool:
    return not path.exists()


@pytest.mark.system
async def test_clients_can_connect_when_it_has_started(
    scheduler: Scheduler, path: Path, node: FakeNode
) -> None:
    async with serving(path, node):
        await connect(path)
        with pytest.raises(SocketInUse):
            await serve(scheduler, path, handlers_of(node))
    assert is_gone(path)


@pytest.mark.parametrize("checkpoints", range(6))
async def test_it_stops_if_the_node_fails_at_any_step_of_the_start(
    scheduler: Scheduler, path: Path, node: FakeNode, checkpoints: int, monkeypatch
) -> None:
    servers = []

    def create(*arguments):
        servers.append(_Server(*arguments))
        return servers[0]

    monkeypatch.setattr("raftd.varlink.server._Server", create)
    ended = trio.Event()
    scope = trio.CancelScope()

    async def run():
        with scope:
            await serve(scheduler, path, handlers_of(node))
        ended.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        for _ in range(checkpoints):
            await trio.lowlevel.checkpoint()
        scope.cancel()
        await trio.sleep(60)
        has_ended = ended.is_set()
        servers[0].stop()  # Otherwise a failure would hang.
    assert has_ended
    assert is_gone(path)


async def test_an_unknown_group_is_refused(
    scheduler: Scheduler, path: Path, node: FakeNode
) -> None:
    with pytest.raises(SocketError, match=r"group .* does not exist"):
        await serve(scheduler, path, handlers_of(node), group="nobodys-group")


@pytest.mark.system
async def test_calls_under_way_are_answered_before_it_stops(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """pitfall 97"""
    node.gates[b"a"] = trio.Event()
    async with trio.open_nursery() as nursery:
        async with serving(path, node) as scope:
            client, idle = await connect(path), await connect(path)
            assert error_name(await idle.call(VERSION)) is None
            await client.send(call_bytes(PUT, {"key": "YQ==", "value": ""}))
            await wait_all_tasks_blocked()

            async def finish_late() -> None:
                await trio.sleep(1)
                node.gates[b"a"].set()

            nursery.start_soon(finish_late)
            start = trio.current_time()
            scope.cancel()
        assert trio.current_time() - start == pytest.approx(1)
    assert error_name(await client.receive()) is None
    assert await client.receive() is None
    assert await idle.receive() is None
    assert is_gone(path)


@pytest.mark.system
async def test_calls_that_take_too_long_do_not_keep_it_from_stopping(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """pitfall 97"""
    node.gates[b"a"] = trio.Event()
    async with serving(path, node) as scope:
        client, follower = await connect(path), await connect(path)
        await client.send(call_bytes(PUT, {"key": "YQ==", "value": ""}))
        await follower.send(call_bytes(f"{protocol.NODE}.ReadLog", {"follow": True}, more=True))
        await wait_all_tasks_blocked()
        start = trio.current_time()
        scope.cancel()
        with trio.CancelScope(shield=True):
            assert await follower.receive() is None
            assert trio.current_time() == start
            with pytest.raises(OSError, match="No such file"):
                await connect(path)
    assert trio.current_time() - start == pytest.approx(Limits().grace)
    assert await client.receive() is None


@pytest.mark.system
async def test_a_client_that_does_not_read_does_not_keep_it_from_stopping(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    for _ in range(10_000):
        node.append()
    async with serving(path, node) as scope:
        client = await connect(path)
        await client.send(call_bytes(f"{protocol.NODE}.ReadLog", {"count": 10_000}))
        await wait_all_tasks_blocked()
        start = trio.current_time()
        scope.cancel()
    assert trio.current_time() - start <= Limits().grace + 0.1


@pytest.mark.system
async def test_an_assertion_error_stops_the_server(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    node.failure = AssertionError("a log has no gaps")
    with pytest.raises(BaseExceptionGroup) as caught:
        async with serving(path, node):
            client = await connect(path)
            await client.send(call_bytes(PUT, {"key": "YQ==", "value": ""}))
            assert await client.receive() is None
            await trio.sleep_forever()
    assert caught.group_contains(AssertionError, match="a log has no gaps")
    assert is_gone(path)


def test_memory_is_shared() -> None:
    memory = Memory(10)
    assert memory.take(10)
    assert not memory.take(1)
    assert memory.take(-4)
    assert memory.take(4)
    assert memory.free == 0


def test_limits_leave_room_for_an_entry_in_base64() -> None:
    assert Limits.for_entries(1 << 20, 7) == Limits(connections=7, entry_bytes=1 << 20)
    assert Limits.for_entries(16 << 20, 7).message_bytes > (16 << 20) * 4 / 3


def test_many_clients_at_once_from_threads(live_path: Path, node: FakeNode) -> None:
    """Each thread has its own connection, and every write is made once."""

    def write(name: int) -> None:
        with BlockingConnection(live_path) as connection:
            for _ in range(50):
                key = protocol_key(name)
                connection.call(PUT, {"key": key, "value": key})

    threads = [threading.Thread(target=write, args=(name,)) for name in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
    assert node.answered == 400
    assert len(node.items) == 8


def protocol_key(name: int) -> str:
    return f"{name:04d}"


@pytest.mark.system
async def test_a_connection_that_fails_unexpectedly_ends_alone(
    path: Path, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    """An answer that JSON cannot represent is a bug, but the daemon's state is not affected."""
    async with serving(path, node):
        other = await connect(path)
        assert error_name(await other.call(VERSION)) is None
        node.name = object()  # type: ignore[assignment]
        client = await connect(path)
        await client.send(call_bytes(VERSION))
        assert await client.receive() is None
        node.name = "node1"
        assert error_name(await other.call(VERSION)) is None
    assert "a client connection failed unexpectedly" in caplog.text


@pytest.mark.system
async def test_a_client_that_sends_nothing_is_closed(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        await client.stream.send_eof()
        assert await client.receive() is None
