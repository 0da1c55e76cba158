"""The old hosts start again after a cluster has moved by copying its disks."""

from contextlib import asynccontextmanager

import pytest
import trio

from raftd.node.peers.clones import IsClone
from raftd.node.peers.duplicates import INTERVAL, MEMORY
from raftd.raft.changes import SetAddress
from tests.raftd.node.cluster import until
from tests.raftd.node.membership import change
from tests.raftd.node.moving import (
    NAMES,
    NEW,
    OLD,
    has_confirmed,
    move,
    on_old_network,
    stop,
    unchanged,
)

pytestmark = pytest.mark.usefixtures("autojump_clock")


@asynccontextmanager
async def moved_by_copying(directory, running=on_old_network, started=NAMES):
    """Yield the cluster, which runs at the new addresses, and its stopped old hosts."""
    async with running(directory) as cluster:
        await stop(cluster)
        old = {name: cluster[name].copy() for name in NAMES}
        for name in started:
            await cluster[name].start_with(NEW)
        await (await cluster.leader()).put("side", "new")
        await trio.sleep(2)
        yield cluster, old


async def start(hosts, names=NAMES):
    for name in names:
        await hosts[name].start_with(OLD)
    await trio.sleep(2 * INTERVAL + 1)


async def duplicated(host):
    findings = (await host.node.status(timeout=1.0)).findings
    return {found.subject: found for found in findings if found.code == "member-duplicated"}


def addresses_in_use(cluster):
    return {cluster[a].dials(b) for a in NAMES for b in NAMES if a != b and cluster[a].is_up}


@pytest.mark.parametrize(
    "running", [on_old_network, pytest.param(unchanged, marks=pytest.mark.long)]
)
async def test_both_sides_report_each_other_until_one_is_off(tmp_path, running):
    async with moved_by_copying(tmp_path, running) as (cluster, old):
        await start(old)
        for side in (cluster, old):
            findings = await duplicated(side["n1"])
            assert findings.keys() == {*NAMES}
            for found in findings.values():
                assert (found.severity, found.never_muted) == ("critical", True)
                assert "Also" not in found.cause
            assert all(side[name].error is None for name in NAMES)
        assert addresses_in_use(cluster) == {*NEW.values()}
        for host in old.values():
            host.scope.cancel()
        await trio.sleep(MEMORY + 2 * INTERVAL)
        assert await duplicated(cluster["n1"]) == {}


@pytest.mark.long
@pytest.mark.parametrize("booted", [NAMES, ("n1", "n3"), ("n3",)])
async def test_one_restart_stops_no_other_node(tmp_path, booted):
    async with moved_by_copying(tmp_path) as (cluster, old):
        await start(old, booted)
        await cluster.crash("n3")
        await cluster["n3"].start_with(NEW)
        await trio.sleep(12)
        (error,) = cluster["n3"].error.subgroup(IsClone).exceptions[:1]
        assert "saved and compared both" in repr(error)
        assert all(host.error is None for host in (cluster["n1"], cluster["n2"], *old.values()))
        assert addresses_in_use(cluster) == {*NEW.values()}
        assert await cluster["n1"].get("side") == "new"
        assert "n3" in await duplicated(cluster["n1"])
        for name in booted:
            old[name].scope.cancel()
        await cluster["n3"].start_with(NEW)
        await trio.sleep(MEMORY + 2 * INTERVAL)
        assert await cluster["n3"].get("side") == "new"
        assert await duplicated(cluster["n1"]) == {}


@pytest.mark.long
async def test_a_stopped_member_is_not_replaced_by_its_old_host(tmp_path):
    """The old n2 is off, so the old n3 would let the new n2 pass its check."""
    async with moved_by_copying(tmp_path) as (cluster, old):
        await cluster.crash("n3")
        await start(old, ("n1", "n3"))
        await trio.sleep(8)
        assert addresses_in_use(cluster) == {*NEW.values()}
        assert "n1" in await duplicated(cluster["n2"])


@pytest.mark.long
async def test_a_majority_that_has_moved_stays_apart_from_the_old_third_host(tmp_path):
    async with moved_by_copying(tmp_path, started=("n1", "n2")) as (cluster, old):
        await start(old)
        for name in ("n1", "n2"):
            old[name].scope.cancel()
        await trio.sleep(2 * MEMORY)
        assert await cluster["n1"].get("side") == "new"
        assert (await duplicated(cluster["n1"])).keys() == {"n3"}
        for name in ("n1", "n2"):
            assert cluster[name].error is None
            assert old["n3"].node.peers.refused.get(name) is None
            known = cluster[name].disk.known_peers["n3"]
            assert known.incarnation != old["n3"].disk.identity.incarnation


@pytest.mark.long
async def test_storing_the_new_addresses_does_not_hide_the_old_hosts(tmp_path):
    async with moved_by_copying(tmp_path) as (cluster, old):
        await start(old)
        for name in NAMES:
            await change(await cluster.leader(), SetAddress(name, NEW[name]))
        await trio.sleep(MEMORY + 2 * INTERVAL)
        assert cluster["n1"].node.peers.routes.stored == NEW
        for side in (cluster, old):
            assert (await duplicated(side["n2"])).keys() == {*NAMES}


@pytest.mark.long
@pytest.mark.parametrize("occupant", ["n1", "n2"])
async def test_a_member_itself_at_a_stored_address_is_no_duplicate(tmp_path, occupant, caplog):
    """The old address of n1 leads to the running n1 or n2, which restarts repeatedly."""
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW)
        await until(lambda: all(map(has_confirmed, cluster.hosts.values())))
        handlers = cluster.network.handlers
        for _ in range(5):
            handlers[OLD["n1"]] = handlers[NEW[occupant]]
            await trio.sleep(INTERVAL + 0.3)
            await cluster.crash(occupant)
            await cluster[occupant].start_with(NEW)
        assert "outside this cluster" not in caplog.text


@pytest.mark.long
async def test_another_cluster_at_the_stored_addresses_is_no_duplicate(tmp_path):
    async with moved_by_copying(tmp_path) as (cluster, old):
        cluster.cluster_id = bytes(range(16))
        for host in old.values():
            host.directory = host.directory.with_suffix(".other")
        await start(old)
        assert all(host.is_up for host in old.values())
        for side in (cluster, old):
            assert await duplicated(side["n1"]) == {}
