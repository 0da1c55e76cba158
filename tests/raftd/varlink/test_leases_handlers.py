"""io.raftd.Leases: single leases, and sessions that end with their connection."""

from __future__ import annotations

from base64 import b64encode
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftd.api.base.access import Caller
from raftd.errors import NoQuorum, OutcomeUnknown
from raftd.scheduler.turns import Owner
from raftd.varlink import protocol
from raftd.varlink.connection import Connection
from raftd.varlink.handlers.call import Call
from raftd.varlink.server import Limits
from tests.raftd.varlink.clients import (
    Message,
    RawClient,
    call_bytes,
    connect,
    error_name,
    put,
    serving,
)
from tests.raftd.varlink.fake_node import NOW_MS, FakeNode
from tests.raftd.varlink.handler_calls import A, B, Socket, invalid, refused

SESSION = f"{protocol.LEASES}.Session"


async def test_a_lease_can_be_granted_renewed_listed_closed_and_revoked(
    socket: Socket, node: FakeNode
) -> None:
    held = {"lease": 1, "ttl_ms": 30_000, "until_ms": 1_030_000}
    assert await socket.call("Leases.Grant", ttl_ms=30_000) == held
    await socket.call("KV.Put", key=A, value=B, lease=1)
    node.leases.now_ms += 5000
    assert await socket.call("Leases.KeepAlive", lease=1) == held | {"until_ms": 1_035_000}
    (found,) = (await socket.call("Leases.List", stale=True))["leases"]
    lease = {"id": 1, "granted": 1, "ttl_ms": 30_000, "age_ms": 0, "closed": None}
    assert found == lease | {"node": "node1", "uid": 4242}
    assert node.stale[-1]
    assert await socket.call("Leases.Close", lease=1, reason="by hand") == {"existed": True}
    (found,) = (await socket.call("Leases.List"))["leases"]
    assert found["closed"] == "by hand"
    assert await socket.call("Leases.Revoke", lease=1) == {"existed": True}
    assert await socket.call("Leases.Revoke", lease=1) == {"existed": False}
    assert node.items == {}


async def test_failed_lease_calls_have_the_errors_of_the_interface(
    socket: Socket, node: FakeNode
) -> None:
    lost = ("Leases.Lost", {"lease": 7, "reason": "it has ended, or was revoked"})
    assert await refused(socket, "Leases.KeepAlive", lease=7) == lost
    for method in ("KeepAlive", "Revoke"):
        assert await refused(socket, f"Leases.{method}", lease=0) == invalid("lease")
    for reason in ("", "x" * 1001):
        assert await refused(socket, "Leases.Close", lease=1, reason=reason) == invalid("reason")
    for error in (NoQuorum("no leader"), OutcomeUnknown("contact was lost")):
        node.failure = error
        name = f"Leases.{type(error).__name__}"
        assert await refused(socket, "Leases.Grant", ttl_ms=9000) == (name, {"reason": str(error)})


async def begin(path: Path, **parameters: int) -> tuple[RawClient, Any]:
    client = await connect(path)
    await client.send(call_bytes(SESSION, parameters, more=True))
    return client, parameters_of(await client.receive())


def parameters_of(message: Message | None) -> Any:
    assert message is not None
    assert message.get("continues"), message
    return message["parameters"]


@pytest.mark.system
async def test_a_session_says_until_when_it_lasts(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client, held = await begin(path)
        assert held == {"lease": 1, "ttl_ms": 15_000, "until_ms": 1_015_000, "node_id": "1d"}
        node.leases.renew(1, 1_004_000)
        assert parameters_of(await client.receive())["until_ms"] == 1_017_500  # 90 % of the TTL
        node.leases.lose(1, "closed by hand")
        lost = {"lease": 1, "reason": "closed by hand"}
        assert await client.receive() == {"error": "io.raftd.Leases.Lost", "parameters": lost}


@pytest.mark.system
async def test_a_sessions_keys_are_deleted_when_its_client_disconnects(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node):
        client, _ = await begin(path)
        await (await connect(path)).call(f"{protocol.KV}.Put", {"key": A, "value": B, "lease": 1})
        await client.stream.send_eof()  # it may still read, and rely on its session
        await trio.sleep(60)
        assert list(node.items) == [b"a"]
        await client.close()
        await trio.sleep(1.1)
        assert node.items == {}


@pytest.mark.system
async def test_a_client_that_exits_is_noticed_without_a_timer(
    path: Path, node: FakeNode, mock_clock: MockClock
) -> None:
    async with serving(path, node):
        client, _ = await begin(path)
        await client.close()
        await wait_all_tasks_blocked()
        assert await node.leases.list(stale=False, timeout=1) == []


@pytest.mark.system
async def test_a_stop_of_the_daemon_leaves_the_lease_to_its_client(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node):
        client, _ = await begin(path)
    assert await client.receive() is None
    async with serving(path, node):
        node.leases.now_ms += 3000
        resumed, held = await begin(path, resume=1)
        assert held == {"lease": 1, "ttl_ms": 15_000, "until_ms": 1_018_000, "node_id": "1d"}
        other = await connect(path)
        reply = await other.call(SESSION, {"resume": 5}, more=True)
        assert error_name(reply) == "Lost"
        await resumed.close()


@pytest.mark.system
async def test_a_client_that_had_to_make_room_can_resume_its_session(
    path: Path, node: FakeNode, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It hangs up because the daemon did, however soon that is."""
    end = Connection.end

    def end_with_client(connection: Connection, error: protocol.CallError) -> None:
        end(connection, error)
        client.stream.socket.close()

    monkeypatch.setattr(Connection, "end", end_with_client)
    owners = iter([Owner(1000, 1), Owner(1000, 1), Owner(1000, 2)])
    async with serving(path, node, limits=Limits(connections=2), owner_of=lambda _: next(owners)):
        client, _ = await begin(path)
        await begin(path)
        await connect(path)
        await trio.sleep(1)
        assert len(await node.leases.list(stale=False, timeout=1)) == 2


@pytest.mark.system
async def test_a_client_that_reads_nothing_for_days_keeps_its_session(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node, limits=Limits(stream_write_timeout=1)):
        client, _ = await begin(path)
        for number in range(1000):  # more than the socket can hold
            node.leases.renew(1, 1_000_000 + number * 3000)
            await trio.sleep(3)
        (lease,) = await node.leases.list(stale=False, timeout=1)
        assert lease.id == 1
        newest = 1_013_500 + 999 * 3000
        while parameters_of(await client.receive())["until_ms"] < newest:
            pass


@pytest.mark.system
async def test_a_session_requires_a_streaming_call_and_valid_parameters(
    path: Path, node: FakeNode
) -> None:
    async with serving(path, node):
        client = await connect(path)
        assert error_name(await client.call(SESSION)) == "ExpectedMore"
        assert error_name(await client.call(SESSION, {"resume": 0}, more=True)) == (
            "InvalidParameter"
        )
        await client.send(put())
        assert error_name(await client.receive()) is None


async def test_a_lock_belongs_to_the_oldest_of_its_keys(socket: Socket, node: FakeNode) -> None:
    for _ in range(3):
        await socket.call("Leases.Grant", ttl_ms=30_000)
    for key, lease in ((b"l/2", 2), (b"l/1", 1), (b"l/x", 3), (b"l/1/3", 3)):
        await socket.call("KV.Put", key=b64encode(key).decode(), value=B, lease=lease)
    lock = b64encode(b"l").decode()
    claim = {"lock": lock, "process": B, "node": "node1", "uid": 4242, "closed": None}
    holder = claim | {"lease": 2, "token": 4, "before": 0, "since_ms": NOW_MS}
    waits = claim | {"lease": 1, "token": 5, "before": 1, "since_ms": NOW_MS}
    assert await socket.call("Leases.Locks", lock=lock) == {"claims": [holder, waits]}
    every = (await socket.call("Leases.Locks", stale=True))["claims"]
    assert [each["lock"] for each in every] == [lock, lock, b64encode(b"l/1").decode()]


async def test_a_refused_lock_neither_opens_nor_resumes_a_session(
    socket: Socket, node: FakeNode
) -> None:
    node.lag = SimpleNamespace(is_stuck=False)

    async def send(*_: Any, **__: Any) -> None:
        pytest.fail("a session was opened")

    async def refusal(lock: bytes, **asked: int) -> tuple[str, dict[str, Any]]:
        call = Call(Caller(4242), send)
        return await refused(socket, "Leases.Session", call, lock=b64encode(lock).decode(), **asked)

    await socket.call("Leases.Grant", ttl_ms=30_000)
    name, _ = await refusal(b"raftd/units/app.service")
    assert name.endswith("NotPermitted")
    assert await refusal(b"", resume=1) == invalid("lock")
    assert await refusal(b"backup", holders=0) == invalid("holders")
    assert len((await socket.call("Leases.List"))["leases"]) == 1


@pytest.mark.system
async def test_locks_of_raftd_are_for_root(path: Path, node: FakeNode) -> None:
    lock = b64encode(b"raftd/units/app.service").decode()
    async with serving(path, node, owner_of=lambda _: Owner(1000, 1)):
        client = await connect(path)
        await client.send(call_bytes(SESSION, {"lock": lock}, more=True))
        assert error_name(await client.receive()) == "NotPermitted"


@pytest.mark.system
async def test_an_empty_or_overlong_lock_name_is_refused(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        for name in (b"", bytes(4080)):
            parameters = {"lock": b64encode(name).decode()}
            assert error_name(await client.call(SESSION, parameters, more=True)) == (
                "InvalidParameter"
            )
