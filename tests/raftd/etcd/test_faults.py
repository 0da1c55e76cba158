"""What clients are told when the cluster is in trouble, or their requests are bad."""

import json
import random
from functools import partial

import pytest
import trio

from raftd.errors import NoQuorum
from raftd.etcd.methods import METHODS
from tests.raftd.api.leasing import CALM
from tests.raftd.etcd.clients import b64
from tests.raftd.etcd.random_messages import fields
from tests.raftd.etcd.virtual import framed, port_of
from tests.raftd.http.wire import damaged, post
from tests.raftd.node.cluster import running

NO_LEADER = (14, "etcdserver: no leader")
HAS_LEADER = [("hasleader", "true")]
WATCH = {"create_request": {"key": b"a"}}


async def test_without_a_quorum_each_call_says_to_ask_another_node(autojump_clock, port):
    await port.call("LeaseGrant", ID=7, TTL=60)
    strict = await port.begin("Watch", WATCH, headers=HAS_LEADER)
    patient = await port.begin("Watch", WATCH)
    port.isolate()
    calls = [await port.begin(name, {"key": b"a"}) for name in ("Put", "Range", "DeleteRange")]
    for name in ("Grant", "Revoke", "KeepAlive", "TimeToLive"):
        calls += [await port.begin(f"Lease{name}", {"ID": lease}) for lease in (7, 8)]
    calls += [await port.begin(name, {"name": b"a"}) for name in ("Lock", "Leader")]
    await port.wait(8)
    assert [each.status[0] for each in calls] == [14] * len(calls)
    assert (strict.status, patient.status) == (NO_LEADER, None)
    assert (await port.begin("Range", {"key": b"a"}, headers=HAS_LEADER)).status == NO_LEADER
    assert (await port.begin("Range", {"key": b"a"}, headers=[("grpc-timeout", "9m")])).status
    assert (await port.call("Range", key=b"a", serializable=True)).count == 0
    assert len((await port.call("MemberList")).members) == 3
    assert (await port.call("Status")).errors == [NO_LEADER[1]]
    health = await port.server.connect().ask(b"GET /health HTTP/1.0\r\n\r\n")
    assert health.endswith(b'{"health":"false","reason":"RAFT NO LEADER"}')


async def test_an_election_fails_nothing(autojump_clock, port):
    await port.call("LeaseGrant", ID=7, TTL=30)
    watch = await port.begin("Watch", WATCH, headers=HAS_LEADER)
    await port.cluster.crash((await port.cluster.leader()).name)
    alive = await port.begin("LeaseKeepAlive", {"ID": 7}, {"ID": 8}, {"ID": 7})
    put = await port.begin("Put", {"key": b"a"})
    await port.wait(8)
    assert [each.TTL for each in alive.responses] == [30, 0, 30]
    assert watch.responses[1].header.revision == put.responses[0].header.revision


async def test_calls_that_need_a_leader_wait_for_the_successor_of_one_that_exited(
    autojump_clock, port
):
    await port.call("LeaseGrant", ID=7, TTL=30)
    leader = await port.cluster.leader()
    followers = await port.cluster.followers()
    await port.cluster.crash(leader.name)
    for follower in followers:
        follower.node.core.raft.peer_exited(leader.name)
    put = await port.begin("Put", {"key": b"a"}, headers=HAS_LEADER)
    age = await port.begin("LeaseTimeToLive", {"ID": 7})
    await port.wait(0.9)
    assert (put.status[0], age.status[0]) == (0, 0)


@pytest.mark.parametrize("has_leader", [True, False])
async def test_a_restarted_node_waits_for_its_first_leader(autojump_clock, tmp_path, has_leader):
    async with running(tmp_path, raft=CALM) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(0.5)
        await cluster.crash(host.name)
        connected = trio.Event()

        async def hop(*ends):
            if host.name in ends:
                await connected.wait()
            await trio.sleep(0.001)

        cluster.network.weather.hop = hop
        await cluster.start(host.name)
        async with port_of(cluster, host, tmp_path) as port:
            watch = await port.begin("Watch", WATCH, headers=HAS_LEADER)
            transfer = port.port.scheduler.in_task(
                partial(host.node.transfer_leadership, host.name, timeout=10), failures=(NoQuorum,)
            )
            await port.wait(0.5)
            assert (watch.status, transfer.is_done) == (None, False)
            if has_leader:
                connected.set()
            await port.wait(3.5)
            if has_leader:
                assert (watch.status, watch.responses[0].created) == (None, True)
                assert transfer.result() == host.name
            else:
                assert (watch.status, type(transfer.error)) == (NO_LEADER, NoQuorum)


async def test_raftds_own_keys_do_not_exist(autojump_clock, port):
    await port.host.put("raftd/secret", "x")
    everything = {"key": b"\0", "range_end": b"\0"}
    assert (await port.call("Range", **everything)).count == 0
    assert (await port.call("DeleteRange", **everything)).deleted == 0
    assert await port.call("Put", key=b"raftd/secret") == (7, "etcdserver: permission denied")


@pytest.mark.long
async def test_bad_messages_get_clear_errors(autojump_clock, port):
    nested = b""
    for tag in b"\x22\x12" * 200:
        nested = bytes([tag, len(nested) & 0x7F | 0x80, len(nested) >> 7]) + nested
    expected = {
        port.raw("Txn", framed(nested)): "nested too deeply",
        port.raw("Txn", framed(b"\x12\0" * 20_000)): "too many operations",
        port.raw("Put", b"\0\xff\xff\xff\xff"): "request is too large",
        port.raw("Watch", b"\0\0\1\0\0", end=False): "request is too large",
        port.raw("Put", b"\0\0"): "no complete message",
        port.raw("Watch", b"\0\0"): "ends in the middle of a message",
        port.raw("Put", b"\1\0\0\0\0"): "compression is not supported",
        port.raw("Put", b"", headers=[("grpc-timeout", "soon")]): "grpc-timeout must be",
        port.raw("Put", b"\0", end=False): "timed out after 30 s",
        port.raw("Watch", b"\0", end=False): "timed out after 30 s",
    }
    await port.wait(32)
    for rpc, text in expected.items():
        assert text in rpc.status[1]
    from_a_page = post(b'{"key":"YQ=="}', b"/v3/kv/put", b"Origin: https://example.org\r\n")
    assert b" 403 " in await port.server.connect().ask(from_a_page)


async def test_responses_are_made_only_as_fast_as_the_client_reads(
    autojump_clock, port, monkeypatch
):
    monkeypatch.setattr("raftd.http.connection.UNSENT_BYTES", 300_000)
    await port.call("Put", key=b"a", value=bytes(200_000))
    calls = [
        await port.begin("Range", {"key": b"a", "serializable": n % 2 == 0}) for n in range(20)
    ]
    assert port.server.used < 700_000
    for each in calls:
        each.read_on()
    await port.wait(1)
    assert [each.responses[0].count for each in calls] == [1] * 20


@pytest.mark.long
@pytest.mark.parametrize("method", ["Put", "Campaign"])
async def test_large_writes_give_their_place_back_however_they_end(autojump_clock, port, method):
    port.port.gate._free = 1
    name = "key" if method == "Put" else "name"
    port.isolate()
    requests = [{name: key, "value": bytes(2000)} for key in (b"a", b"a", bytes(5000), b"a", b"a")]
    calls = [await port.begin(method, each) for each in requests]
    assert calls[2].status is None
    calls[1].cancel()
    calls[0].cancel()
    await port.wait()
    port.cluster.network.heal()
    await port.wait(8)
    assert (calls[2].status[0], calls[3].status[0], port.port.gate._free) == (3, 0, 1)


async def test_a_long_list_is_complete(autojump_clock, port):
    for part in (b"a", b"b"):
        puts = [{"request_put": {"key": b"%s%d" % (part, n)}} for n in range(600)]
        await port.call("Txn", success=puts)
    port.port.scheduler.in_thread = port.host.node.core.scheduler.in_thread  # in virtual time
    assert len((await port.call("Range", key=b"a", range_end=b"c")).kvs) == 1200


async def test_a_stream_of_json_may_be_cut_anywhere(autojump_clock, port):
    dice, body = random.Random(1), b' {"ID": 1}{"ID":"2", "x": "}{\\""}\n\n{"ID": 3}\n'
    for _ in range(10):
        stream, cut = port.streams.request("/v3/lease/keepalive", end=False), 0
        while cut < len(body):
            start, cut = cut, cut + dice.randint(1, 25)
            port.streams.write(stream, body[start:cut], end=cut >= len(body))
            await port.wait(0.05)
        lines = port.streams.bodies[stream].splitlines()
        assert [json.loads(line)["result"]["ID"] for line in lines] == ["1", "2", "3"]


@pytest.mark.long
async def test_no_request_causes_an_unexpected_failure(autojump_clock, port):
    """The fixtures look for logged errors, and for memory that was not given back."""
    dice, calls = random.Random(1), []
    for method in [each for each in METHODS if each.request.DESCRIPTOR.fields] * 8:
        request = fields(dice, method.request.DESCRIPTOR)
        data = method.request(**request).SerializeToString()
        bodies = framed(data), framed(damaged(dice, data)), damaged(dice, framed(data))
        calls += [port.raw(method.name.partition("/")[2], body) for body in bodies]
        text = json.dumps(request, default=b64).encode()
        port.streams.request(f"/v3/{method.paths.split()[0]}", damaged(dice, text))
    await port.wait(2)
    assert {0, 3, 5, 11} <= {each.status[0] for each in calls if each.status} <= set(range(13))
    assert all(host.error is None for host in port.cluster.hosts.values())
