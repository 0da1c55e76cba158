"""A restored cluster grants no leases while a majority of the old cluster responds."""

from contextlib import asynccontextmanager, closing

import msgspec
import pytest
import trio

from raftd.errors import CallFailed
from raftd.node.admin.old_cluster import INTERVAL_S
from raftd.node.peers.old_voters import OldVoters
from raftd.node.requests.lease_times import founding_wait
from raftd.offline import old_cluster
from raftd.offline.stopped import new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine.kv import commands
from raftd.state_machine.sqlite import SqliteState
from raftd.storage.files import REAL_FILES
from raftd.transport import occupants
from raftd.wire import codec
from raftd.wire.client_messages import CloneResponse
from raftd.workloads.keys import OLD_VOTERS
from tests.raftd.api.elected import ROOT
from tests.raftd.api.leasing import leases_of
from tests.raftd.node.cluster import CLUSTER_ID, Port, running

FIRST = 10**13
NAMES = ("n1", "n2", "n3")
VOTERS = OldVoters({name: f"tcp://{name}.old:7001" for name in NAMES})
OLD = "a node of the old cluster"
NOBODY = bytes(16)
WHOLE_WAIT = founding_wait() + INTERVAL_S + 5


class OldAddresses:
    """Stands for the network at the addresses of the old voters."""

    def __init__(self):
        self.occupants: dict[str, str] = {}
        """For each old voter whose address responds, OLD or the name of a new node."""
        self.repeats_cluster_id = True
        """False if the new nodes respond like those of 0.7.0."""

    async def running_nodes(self, addresses):
        await trio.sleep(1)
        return addresses.keys() & self.occupants.keys()

    async def respond(self, network, name, request):
        if self.occupants[name] == OLD:
            return codec.encode(codec.Envelope(NOBODY, name, NOBODY, 0, "n", CloneResponse("none")))
        response = codec.decode(await network.handlers[self.occupants[name]](request, None))
        if not self.repeats_cluster_id:
            response = msgspec.structs.replace(response, cluster_id=NOBODY)
        return codec.encode(response)


@pytest.fixture
def old(tmp_path, monkeypatch, autojump_clock):
    """Restore three nodes, and return the addresses of the old cluster."""

    def write(path):
        with closing(SqliteState(tmp_path / "old")) as state:
            state.snapshot(path)
        old_cluster.begin_state(path, FIRST, None, VOTERS)

    members = Configuration(NAMES, addresses={name: f"memory:{name}" for name in NAMES})
    begin = SnapshotMetadata(FIRST - 1, 1, members)
    for name in NAMES:
        seed(REAL_FILES, tmp_path / name, new_identity(REAL_FILES, name, CLUSTER_ID), begin, write)

    addresses = OldAddresses()

    async def call_at(port, name, address, request, timeout):
        return await addresses.respond(port._network, name, request)

    monkeypatch.setattr(Port, "call_at", call_at, raising=False)
    monkeypatch.setattr(occupants, "running_nodes", addresses.running_nodes)
    return addresses


@asynccontextmanager
async def watching(directory):
    """Run the restored cluster as the daemons do."""
    async with running(directory) as cluster, trio.open_nursery() as nursery:
        await cluster.leader()
        for host in cluster.hosts.values():
            await nursery.start(host.node.old_cluster.run)
        yield cluster
        nursery.cancel_scope.cancel()


async def grants(host):
    try:
        await leases_of(host).grant(10_000, caller=ROOT, timeout=3)
    except CallFailed:
        return False
    return True


async def findings(host):
    status = await host.node.status(timeout=1)
    return {finding.code: finding for finding in status.findings}


@pytest.mark.long
async def test_the_wait_begins_when_the_old_majority_is_gone(tmp_path, old):
    old.occupants = {"n1": OLD, "n2": OLD}
    async with watching(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(WHOLE_WAIT)
        assert not await grants(host)
        finding = (await findings(host))["old-cluster-running"]
        assert finding.cause.count("n1 at tcp://n1.old:7001, n2 at tcp://n2.old:7001") == 1
        assert (finding.host, finding.command) == ("n1.old", "systemctl disable --now raftd@n1")

        del old.occupants["n1"]
        await trio.sleep(founding_wait() - INTERVAL_S - 5)
        assert list(await findings(host)) == ["restore-waiting"]
        assert not await grants(host), "the old cluster's leases may still be in use"
        await trio.sleep(INTERVAL_S + 10)
        assert await grants(host)
        assert await findings(host) == {}


async def test_the_leader_extends_the_wait_for_a_node_that_does_not_look(tmp_path, old):
    old.occupants = {"n1": OLD, "n2": OLD}
    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        leader = await cluster.leader()
        await nursery.start(leader.node.old_cluster.run)
        await trio.sleep(WHOLE_WAIT)
        follower, _ = await cluster.followers()
        assert not await grants(follower)
        nursery.cancel_scope.cancel()


async def test_an_old_majority_that_returns_later_blocks_only_new_leases(tmp_path, old):
    old.occupants = {"n1": OLD}
    async with watching(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(WHOLE_WAIT)
        lease = await leases_of(host).grant(60_000, caller=ROOT, timeout=3)
        old.occupants["n2"] = OLD
        await trio.sleep(INTERVAL_S + 2)
        assert not await grants(host)
        assert await leases_of(host).keep_alive(lease.id, caller=ROOT, timeout=3)


async def test_a_starting_node_grants_no_lease_before_it_has_looked(tmp_path, old):
    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        host, _ = await cluster.followers()
        await trio.sleep(WHOLE_WAIT)
        old.occupants = {"n1": OLD, "n2": OLD}
        await nursery.start(host.node.old_cluster.run)
        assert not await grants(host)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("repeats_cluster_id", [True, False], ids=["current", "previous"])
async def test_restored_nodes_at_the_old_addresses_do_not_count(tmp_path, old, repeats_cluster_id):
    old.occupants = {name: name for name in NAMES}
    old.repeats_cluster_id = repeats_cluster_id
    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        leader = await cluster.leader()
        await trio.sleep(2)
        await nursery.start(leader.node.old_cluster.run)
        await trio.sleep(2)
        assert list(await findings(leader)) == ["restore-waiting"]
        assert await leader.get(OLD_VOTERS) is None
        nursery.cancel_scope.cancel()


async def test_the_old_voters_are_remembered_while_they_can_form_a_majority(tmp_path, old):
    old.occupants = {"n1": "n3"}
    async with watching(tmp_path) as cluster:
        await trio.sleep(INTERVAL_S)
        assert await cluster["n1"].get(OLD_VOTERS) is not None
        old.occupants["n2"] = "n1"
        await trio.sleep(INTERVAL_S + 2)
        assert await cluster["n1"].get(OLD_VOTERS) is None


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [commands.Delete(OLD_VOTERS.encode()), commands.Put(OLD_VOTERS.encode(), b"\xff")],
    ids=["delete", "overwrite"],
)
async def test_an_administrator_can_accept_the_second_cluster(tmp_path, old, change):
    old.occupants = {"n1": OLD, "n2": OLD}
    async with watching(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(2)
        advice = (await findings(host))["old-cluster-running"].cause
        assert f"`raftctl kv delete {OLD_VOTERS}`" in advice
        await host.node.propose(commands.encode(change), uid=0, timeout=3)
        await trio.sleep(WHOLE_WAIT)
        assert await grants(host)
        assert await findings(host) == {}
