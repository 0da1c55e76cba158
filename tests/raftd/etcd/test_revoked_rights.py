"""Once a change to a client's entry has returned, no node accepts its old rights for a write or a
keep-alive, not even a node that has not applied the change."""

import re
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from raftd.api.auth import password_hash
from raftd.api.auth.client_list import Client
from raftd.http.connection import Client as Connected
from raftd.state_machine import features
from raftd.state_machine.kv.guards import OUTDATED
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


async def outdated(change):
    """Return the members that the warnings of a change list."""
    return re.findall(r"have not confirmed the change: (.*?)\. ", "".join((await change)[-1]))


async def start(cluster, name, level):
    cluster.settings = replace(cluster.settings, feature_level=level)
    await cluster.start(name)


@asynccontextmanager
async def ports(directory, level=features.RELEASE_0_4):
    """Yield the ports of the leader and of a follower, and the headers of the client "app", which
    has lease 7. The third node, n3, supports only `level`."""
    async with AsyncExitStack() as stack:
        made = running(directory, raft=CALM, started=("n1", "n2"))
        cluster = await stack.enter_async_context(made)
        await start(cluster, "n3", level)
        if (await cluster.leader()).name != "n1":
            await until(lambda: cluster["n1"].node.core.state.leader)
            await cluster["n1"].node.transfer_leadership("n1", timeout=5)
        await until(lambda: all(h.node.feature_level == level for h in cluster.hosts.values()))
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
        assert not await outdated(CHANGES[change](leader.port.api.clients))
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


@pytest.mark.parametrize("change", CHANGES)
async def test_below_level_4_the_outdated_members_are_listed(autojump_clock, tmp_path, change):
    async with ports(tmp_path, features.RELEASE_0_3) as (leader, follower, _):
        clients = leader.port.api.clients
        assert not await outdated(clients.add("app", Client(all=True), **ROOT))
        follower.host.stalled = trio.Event()
        assert await outdated(CHANGES[change](clients)) == ["n2"]


@pytest.mark.long
@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_node_that_has_not_applied_level_4_is_no_way_around(
    autojump_clock, tmp_path, is_removed
):
    """Its calls wait until it has caught up, and are checked then."""
    async with ports(tmp_path, features.RELEASE_0_3) as (leader, follower, headers):
        await leader.cluster.crash("n3")
        await leader.wait(11)  # the leader now waits for the missing member
        await start(leader.cluster, "n3", features.RELEASE_0_4)
        follower.host.stalled = trio.Event()
        await until(lambda: leader.host.node.feature_level == features.RELEASE_0_4)
        if is_removed:
            await CHANGES["removal"](leader.port.api.clients)
        names = "Put", "LeaseKeepAlive"
        calls = [await follower.begin(name, WRITES[name], headers=headers) for name in names]
        await follower.wait(0.5)
        assert [(each.status, each.responses) for each in calls] == [(None, [])] * 2
        follower.host.stalled.set()
        await follower.wait(1.5)
        assert [len(each.responses) for each in calls] == [0 if is_removed else 1] * 2
        assert (await leader.call("Range", key=b"/app/new")).count == (0 if is_removed else 1)
