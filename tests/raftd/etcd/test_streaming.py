"""A streamed response is complete or fails visibly, and takes little memory meanwhile."""

import json
from random import Random

import pytest
import trio

from raftd.api.base.access import DAEMON
from raftd.etcd.grpc import GrpcCall
from raftd.state_machine.kv import listings, selecting
from raftd.state_machine.kv.commands import Trim
from tests.raftd.etcd.clients import b64
from tests.raftd.http.wire import post

ALL = {"key": b"\0", "range_end": b"\0"}
AS_JSON = json.dumps(ALL, default=b64).encode()
KEYS, VALUE_BYTES = 40, 25_000
LAST = b"%02d" % (KEYS - 1)
STALLED_BYTES = 400_000
"""What a client that does not read may cost: less than half of the response."""
INTERNAL_ERROR = 2


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(selecting, "PLAIN_BYTES", 50_000)
    monkeypatch.setattr(listings, "PAGE_BYTES", 50_000)


async def fill(port):
    dice = Random(0)
    values = {b"%02d" % n: dice.randbytes(VALUE_BYTES) for n in range(KEYS)}
    puts = [{"request_put": {"key": key, "value": value}} for key, value in values.items()]
    await port.call("Txn", success=puts)
    return [*values.items()]


async def finish(port, rpc):
    """Read on, and return the keys and values. There must be exactly one response."""
    rpc.read_on()
    await port.wait(1)
    assert rpc.status == (0, "")
    (response,) = rpc.responses
    assert len(port.streams.bodies[rpc.id]) == 5 + response.ByteSize()
    return [(each.key, each.value) for each in response.kvs]


async def trim_last_key(port):
    revision = (await port.call("Put", key=LAST)).header.revision
    await port.port.api.store.change(Trim(revision), caller=DAEMON, timeout=5)
    await port.wait()


@pytest.mark.long
async def test_slow_clients_get_one_state_and_hold_little_memory(autojump_clock, port):
    items = await fill(port)
    slow = [await port.begin("Range", ALL) for _ in range(3)]
    assert port.server.used < 3 * STALLED_BYTES
    await port.call("Put", key=b"38a")
    await port.call("Put", key=LAST, value=b"new")
    revision = (await port.call("DeleteRange", key=b"30", range_end=b"35")).header.revision
    await port.call("Compact", revision=revision)
    await port.wait(port.port.timeout + 1)
    for rpc in slow:
        assert await finish(port, rpc) == items


async def test_a_client_that_leaves_frees_everything(autojump_clock, port):
    await fill(port)
    cancelled = await port.begin("Range", ALL)
    wire = port.server.connect()
    await wire.send(post(AS_JSON, b"/v3/kv/range"))
    await port.wait()
    assert port.server.used > STALLED_BYTES
    cancelled.cancel()
    wire.socket.close()
    await port.wait()
    assert port.server.used < 10_000
    assert not port.host.node.reads.waiting


async def test_a_trimmed_version_aborts_the_response(autojump_clock, port, caplog):
    await fill(port)
    rpc, stream = await port.begin("Range", ALL), port.streams.request("/v3/kv/range", AS_JSON)
    wire = port.server.connect()
    await wire.send(post(AS_JSON, b"/v3/kv/range"))
    await port.wait()
    await trim_last_key(port)
    rpc.read_on()
    port.streams.h2.increment_flow_control_window(1 << 29, stream)
    await port.wait(1)
    assert (rpc.status[0], rpc.responses) == (14, [])
    assert "history_bytes" in rpc.status[1]
    assert port.streams.resets == {stream: INTERNAL_ERROR}
    received = await wire.ask()
    assert b"Transfer-Encoding: chunked" in received
    assert wire.is_closed
    assert not received.endswith(b"\r\n0\r\n\r\n")
    assert caplog.text.count("aborted a large response") == 3


@pytest.mark.long
async def test_a_response_waits_for_memory_for_a_minute(autojump_clock, port):
    items, memory = await fill(port), port.server.budget.memory
    for seconds in 20, 70:
        rpc = await port.begin("Range", ALL)
        memory.free -= (taken := 1 << 30)
        rpc.read_on()
        await port.wait(seconds)
        memory.free += taken
        if seconds < 60:
            assert rpc.status is None
            await port.wait(1)
            assert [(each.key, each.value) for each in rpc.responses[0].kvs] == items
        else:
            assert (rpc.status[0], rpc.responses) == (14, [])


async def test_the_limit_of_grpc_does_not_hide_a_write(autojump_clock, port, monkeypatch):
    await fill(port)
    monkeypatch.setattr(GrpcCall, "MAX_RESPONSE_BYTES", KEYS * VALUE_BYTES)
    half = {"request_range": {**ALL, "limit": KEYS // 2}}
    no_change = {"request_delete_range": {"key": b"none"}}
    assert (await port.call("Range", **ALL))[0] == 8
    assert (await port.call("Txn", success=[half, half, no_change]))[0] == 8
    for method, request in (
        ("Txn", {"success": [half, half, {"request_put": {"key": b"new"}}]}),
        ("DeleteRange", {**ALL, "prev_kv": True}),
    ):
        code, text = await port.call(method, **request)
        assert code == 14
        assert "was committed at revision" in text


async def test_the_budget_counts_a_listing(autojump_clock, port, monkeypatch):
    monkeypatch.setattr(selecting, "PLAIN_BYTES", 0)
    await port.call("Txn", success=[{"request_put": {"key": b"%d" % n}} for n in range(1000)])
    memory = port.server.budget.memory
    memory.free -= (taken := memory.free - 40_000)
    outcome = await port.call("Txn", success=[{"request_range": ALL}] * 10)
    memory.free += taken
    assert outcome[0] == 14
    assert "memory" in outcome[1]


async def test_started_responses_go_first_unless_their_clients_stall(autojump_clock, port):
    items, plain = await fill(port), port.host.offload
    stalled = [await port.begin("Range", ALL) for _ in range(4)]

    async def slowly(function, *args):
        if getattr(function, "__name__", "") == "_answers_of":
            await trio.sleep(0.1 * len(args[0]))
        return await plain(function, *args)

    port.host.offload = slowly
    readers = []
    for _ in range(8):
        readers.append(await port.begin("Range", ALL))
        readers[-1].read_on()
    with trio.fail_after(30):
        while readers[0].status is None:
            await port.wait()
    assert not port.streams.bodies[readers[-1].id]
    port.host.offload = plain
    for rpc in stalled:
        assert await finish(port, rpc) == items
    assert {rpc.status for rpc in readers} == {(0, "")}
