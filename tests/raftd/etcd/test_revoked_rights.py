"""Once a change to a client's entry has returned, no node accepts its old rights for a write or a
keep-alive, not even a node that has not applied the change."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from raftd.api.auth import password_hash
from raftd.api.auth.client_list import Client
from raftd.errors import NoQuorum
from raftd.http.connection import Client as Connected
from raftd.state_machine.kv.guards import OUTDATED
from raftd.wire.client_messages import KeepAliveRequest
from tests.raftd.api.callers import ROOT
from tests.raftd.api.leasing import CALM
from tests.raftd.etcd.virtual import port_of
from tests.raftd.node.cluster import running, until

APP = Client(write=(b"/app/",))
REFUSED = (14, f"raftd: {OUTDATED}")
CHANGES = {
    "removal": lambda clients: clients.remove("app", **ROOT),
    "password": lambda clients: clients.add("app", APP, "another", **ROOT),
    "rights": lambda clients: clients.add("app", Client(read=(b"/app/",)), **ROOT),
}
WRITES = {
    "Put": {"key": b"/app/new"},
    "DeleteRange": {"key": b"/app/", "range_end": b"/app0"},
    "Txn": {"success": [{"request_put": {"key": b"/app/new"}}]},
    "LeaseGrant": {"ID": 8, "TTL": 30},
    "LeaseRevoke": {"ID": 7},
    "LeaseKeepAlive": {"ID": 7},
    "Lock": {"name": b"/app/lock", "lease": 7},
    "Unlock": {"key": b"/app/old"},
}


@pytest.fixture(autouse=True)
def cheap_hashes(monkeypatch):
    monkeypatch.setattr(password_hash, "COST", 4)


async def _in_place(function, *arguments):
    await trio.lowlevel.checkpoint()
    return function(*arguments)


@asynccontextmanager
async def ports(directory):
    """Yield the ports of the leader and of a follower, and the headers of the client "app", which
    has lease 7."""
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(running(directory, raft=CALM))
        if (await cluster.leader()).name != "n1":
            await until(lambda: cluster["n1"].node.core.state.leader)
            await cluster["n1"].node.transfer_leadership("n1", timeout=5)
        leader, follower = [
            await stack.enter_async_context(port_of(cluster, cluster[name], directory))
            for name in ("n1", "n2")
        ]
        follower.port.scheduler.in_thread = _in_place
        await leader.port.api.clients.add("app", APP, "secret", **ROOT)
        login = await follower.call("Authenticate", name="app", password="secret")
        headers = [("token", login.token)]
        await follower.begin("LeaseGrant", {"ID": 7, "TTL": 30}, headers=headers)
        for each in leader, follower:
            put = await each.begin("Put", {"key": b"/app/old"}, headers=headers)
            assert put.status == (0, "")
        await follower.wait(1)
        yield leader, follower, headers


@pytest.mark.parametrize("change", CHANGES)
async def test_no_node_accepts_the_old_rights(autojump_clock, tmp_path, change):
    async with ports(tmp_path) as (leader, follower, headers):
        stream = await follower.begin("LeaseKeepAlive", {"ID": 7}, headers=headers)
        follower.host.stalled = trio.Event()
        await CHANGES[change](leader.port.api.clients)
        times = leader.host.node.leases._times
        renewed_at = times._renewed[7]
        stream.send({"ID": 7})
        calls = [await follower.begin(*each, headers=headers) for each in WRITES.items()]
        assert [each.status for each in (stream, *calls)] == [REFUSED] * (1 + len(calls))
        assert (len(stream.responses), times._renewed[7]) == (1, renewed_at)
        assert (await leader.begin("Put", WRITES["Put"], headers=headers)).status[0] in {7, 16}
        found = await leader.call("Range", key=b"/app/", range_end=b"/app0")
        assert [each.key for each in found.kvs] == [b"/app/old"]


async def test_a_client_with_a_certificate_has_the_revision_of_its_entry(autojump_clock, tmp_path):
    async with ports(tmp_path) as (leader, _, _):
        api = leader.port.api
        await api.clients.add("patroni", APP, **ROOT)
        entry = await api.store.get(b"raftd/clients/patroni", **ROOT)
        connected = Connected("192.0.2.1", "192.0.2.2", True, name="patroni", certificate=b"DER")
        admission = leader.port.admission
        assert admission.caller_of(connected).entry_revision == entry.modified


async def test_an_unchanged_entry_fails_no_call(autojump_clock, tmp_path):
    async with ports(tmp_path) as (leader, follower, headers):
        stream = await follower.begin("LeaseKeepAlive", {"ID": 7}, headers=headers)
        await leader.port.api.clients.add("app", APP, **ROOT)
        stream.send({"ID": 7})
        await follower.wait()
        assert [each.TTL for each in stream.responses] == [30, 30]


async def test_a_waiter_whose_password_changes_leaves_the_queue(autojump_clock, tmp_path):
    async with ports(tmp_path) as (leader, follower, headers):
        await leader.call("Lock", name=b"/app/lock")
        waiter = await follower.begin("Lock", WRITES["Lock"], headers=headers)
        await CHANGES["password"](leader.port.api.clients)
        await follower.wait(1)
        assert waiter.status[0] == 14
        assert (await leader.call("Range", key=b"/app/lock/7")).count == 0


async def test_a_keep_alive_without_the_entrys_revision_is_no_way_around(autojump_clock, tmp_path):
    """A node of 0.7.0 sends it until it has applied feature level 4."""
    async with ports(tmp_path) as (leader, follower, _):
        request = KeepAliveRequest((7,), timeout_ms=1000)
        with pytest.raises(NoQuorum, match="n2 has not applied feature level 4"):
            await leader.host.node.leases.handle_keep_alive(request, follower.host.name)
