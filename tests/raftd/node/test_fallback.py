"""A cluster moves to a new network while it is off, and wrong files or copies do no harm."""

import random

import pytest
import trio

from raftd.node.diagnosis import links
from raftd.node.peers.clones import IsClone
from raftd.node.peers.fallback import PATIENCE
from raftd.node.peers.routes import Routes
from raftd.raft.changes import SetAddress
from raftd.reports import MemberStatus
from raftd.transport import troubles
from tests.raftd.node.cluster import Network, Port, Weather, until
from tests.raftd.node.membership import change
from tests.raftd.node.moving import (
    NAMES,
    NEW,
    OLD,
    has_confirmed,
    move,
    on_old_network,
    stop,
    store,
    unchanged,
)

pytestmark = pytest.mark.usefixtures("autojump_clock")


def is_clone(host):
    return host.error is not None and host.error.subgroup(IsClone) is not None


def knows(host, other):
    """Return whether the host has admitted this very instance of another member."""
    return host.disk.known_peers[other.name].incarnation == other.disk.identity.incarnation


async def until_confirmed(cluster):
    await until(lambda: all(map(has_confirmed, cluster.hosts.values())))


@pytest.mark.long
async def test_the_suggested_commands_complete_a_move_without_disturbing_it(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW)
        await trio.sleep(PATIENCE - 0.1)
        assert cluster["n1"].dials("n2") == OLD["n2"]
        await until_confirmed(cluster)
        leader = await cluster.leader()
        term = leader.node.core.state.current_term
        assert await leader.get("before") == "yes"
        for name in NAMES:
            finding = (await cluster["n1"].outdated())[name]
            assert finding.command == f"raftctl members set-address {name} {NEW[name]}"
            assert "Also" not in finding.cause
            report = await change(cluster["n1"], SetAddress(*finding.command.split()[-2:]))
            assert (report.refused, report.warnings) == (None, ())
        await trio.sleep(1)
        assert (await cluster["n1"].node.status(timeout=1.0)).findings == ()
        assert leader.node.core.state.current_term == term


@pytest.mark.long
@pytest.mark.parametrize("is_stored_first", [False, True])
async def test_a_late_third_host_joins(tmp_path, is_stored_first):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW, started=("n1", "n2"))
        await (await cluster.leader()).put("moved", "yes")
        await trio.sleep(5)
        assert (await cluster["n1"].outdated()).keys() == {"n1", "n2"}
        if is_stored_first:
            await store(cluster, {"n1": NEW["n1"], "n2": NEW["n2"]})
        await cluster["n3"].start_with(NEW)
        await trio.sleep(12)
        assert await cluster["n3"].get("moved") == "yes"
        await cluster["n3"].put("late", "yes")
        expected = {"n3"} if is_stored_first else {*NAMES}
        assert (await cluster["n3"].outdated()).keys() == expected


@pytest.mark.long
async def test_followers_elect_a_leader_and_renew_sessions_without_another_delay(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW)
        await cluster.leader()
        await trio.sleep(10)
        followers = await cluster.followers()
        await cluster.crash((await cluster.leader()).name)
        for host in followers:
            assert await host.node.renewals.renew((), timeout=0.1)
        with trio.fail_after(PATIENCE + 1):
            await cluster.leader()
        for host in followers:
            await host.put(host.name, "yes")


@pytest.mark.long
@pytest.mark.parametrize("running", [on_old_network, unchanged])
async def test_two_copies_stop_beside_their_running_originals(tmp_path, running):
    """The copies have each other's addresses in their files, and cannot reach n3."""
    async with running(tmp_path) as cluster:
        for name in ("n1", "n2"):
            cluster.network.isolate(NEW[name], [cluster["n3"].address])
        copies = [cluster[name].copy() for name in ("n1", "n2")]
        for copy in copies:
            await copy.start_with(NEW)
        await trio.sleep(10)
        assert all(map(is_clone, copies))
        assert all(knows(cluster["n3"], cluster[name]) for name in ("n1", "n2"))
        await cluster["n1"].put("after", "yes")


@pytest.mark.long
async def test_an_isolated_copy_cannot_clear_a_copy_that_reaches_an_original(tmp_path):
    async with unchanged(tmp_path) as cluster:
        cluster.network.isolate(NEW["n1"], [OLD["n3"]])
        cluster.network.isolate(NEW["n2"], [*OLD.values()])
        cluster.network.blocked.add((NEW["n2"], NEW["n1"]))  # or it would learn that it is a copy
        first, second = (cluster[name].copy() for name in ("n1", "n2"))
        await second.start_with(NEW)
        await first.start_with(NEW)
        await trio.sleep(5)
        assert is_clone(first)


@pytest.mark.long
async def test_a_copy_that_returns_to_a_stored_address_is_checked_again(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        first, second = (cluster[name].copy() for name in ("n1", "n2"))
        for copy in (first, second):
            cluster.network.isolate(NEW[copy.name], [*OLD.values()])
            await copy.start_with(NEW)
        await trio.sleep(12)
        assert first.dials("n2") == NEW["n2"]
        second.scope.cancel()
        cluster.network.cut -= {(NEW["n1"], OLD["n2"]), (OLD["n2"], NEW["n1"])}
        await trio.sleep(10)
        assert knows(cluster["n2"], cluster["n1"])
        assert first.error is None, "it has served, so it may have the only copy of some writes"
        assert [fact.subject for fact in first.node.peers.clones.duplicates.facts()] == ["n2"]


@pytest.mark.long
async def test_a_member_forwards_the_clone_check_to_the_stored_address_first(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        await stop(cluster)
        copy = cluster["n1"].copy()
        members = {**OLD, "n1": NEW["n1"]}
        await cluster["n2"].start_with(members)
        await copy.start_with(members)
        await until(lambda: cluster["n2"].dials("n1") == NEW["n1"])
        copy.scope.cancel()
        await trio.sleep(0.1)
        await cluster["n1"].start_with(OLD)
        await copy.start_with(members)
        await trio.sleep(0.2)
        assert is_clone(copy)
        assert cluster["n1"].error is None


@pytest.mark.long
@pytest.mark.parametrize("address", [OLD["n1"], "tcp://third.test:1"])
async def test_a_copy_of_a_moved_member_stops(tmp_path, address):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW)
        await until_confirmed(cluster)
        copy = cluster["n1"].copy()
        await copy.start_with({**NEW, "n1": address})
        await trio.sleep(15)
        assert is_clone(copy)
        assert knows(cluster["n2"], cluster["n1"])


@pytest.mark.long
async def test_a_copy_at_the_address_in_the_file_is_not_admitted_during_a_partition(tmp_path):
    """n2 reaches only the copy of n1, which needs a moment to learn from n3 that it is one."""
    async with on_old_network(tmp_path) as cluster:
        members = {**OLD, "n1": NEW["n1"]}
        await cluster.crash("n2")
        await cluster["n2"].start_with(members)
        await trio.sleep(2)
        cluster.network.isolate(OLD["n2"], [OLD["n1"]])
        await trio.sleep(6)
        copy = cluster["n1"].copy()
        for _ in range(4):
            cluster.network.isolate(NEW["n1"], [OLD["n3"]])
            await copy.start_with(members)
            await trio.sleep(0.9)
            copy.scope.cancel()
            cluster.network.isolate(NEW["n1"], [OLD["n2"]])
            assert cluster["n2"].dials("n1") == OLD["n1"]
            await trio.sleep(3.7)
            cluster.network.cut -= {(NEW["n1"], OLD["n2"]), (OLD["n2"], NEW["n1"])}


@pytest.mark.long
async def test_an_old_copy_at_an_outdated_address_does_not_replace_the_member(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        copy = cluster["n1"].copy()
        outdated = {**OLD, "n1": NEW["n1"]}
        for _ in range(2):
            await stop(cluster)
            await cluster["n1"].start_with(OLD)
            await cluster["n2"].start_with(outdated)
            await cluster["n3"].start_with(OLD)
            await trio.sleep(3)
        await cluster.crash("n1")
        await copy.start_with(outdated)
        for _ in range(10):
            await trio.sleep(2)
            assert await cluster["n2"].outdated() == {}
        copy.scope.cancel()
        await trio.sleep(0.1)
        assert cluster["n2"].dials("n1") == OLD["n1"]


@pytest.mark.long
async def test_a_move_can_be_undone_for_one_host(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW)
        await until_confirmed(cluster)
        await cluster.crash("n3")
        await cluster["n3"].start_with({**NEW, "n3": OLD["n3"]})
        await trio.sleep(12)
        assert cluster["n1"].dials("n3") == OLD["n3"]
        assert "n3" not in await cluster["n1"].outdated()


@pytest.mark.long
async def test_two_members_swap_their_addresses(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        swapped = {"n1": OLD["n2"], "n2": OLD["n1"], "n3": OLD["n3"]}
        await move(cluster, swapped)
        await trio.sleep(15)
        (command,) = {finding.command for finding in (await cluster["n3"].outdated()).values()}
        *_, name, temporary = command.split()
        await store(cluster, {name: temporary})
        await trio.sleep(12)
        assert "change the address of n2 first" in (await cluster["n3"].outdated())["n1"].cause
        await store(cluster, {"n2": swapped["n2"], "n1": swapped["n1"]})
        assert (await cluster["n3"].node.status(timeout=1.0)).findings == ()


@pytest.mark.long
async def test_an_address_without_evidence_still_needs_a_spare_voter(tmp_path):
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW, started=("n1", "n2"))
        leader = await cluster.leader()
        for name in ("n1", "n2"):
            report = await change(leader, SetAddress(name, "tcp://typo.test:1"))
            assert "would lose its quorum" in report.refused


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_wrong_files_never_change_an_address_or_delay_a_recovery(tmp_path, seed):
    """Files point to nothing, to other members or to the node itself, during random outages."""
    rng = random.Random(seed)
    async with on_old_network(tmp_path) as cluster:
        await stop(cluster)
        for name in NAMES:
            members = {other: rng.choice([*OLD.values(), NEW[other]]) for other in NAMES}
            await cluster[name].start_with({**members, name: OLD[name]})
        for _ in range(4):
            cluster.network.isolate(OLD[rng.choice(NAMES)], [*OLD.values()])
            for _ in range(rng.randrange(1, 100)):
                await trio.sleep(0.1)
                for (_, name), address in cluster.network.dialled.items():
                    assert address == OLD[name]
            cluster.network.heal()
            for host in cluster.hosts.values():
                await host.put("key", "value")
                assert (host.error, host.node.peers.rejections) == (None, 0)
        assert await cluster["n1"].outdated() == {}


@pytest.mark.parametrize(
    ("configured", "expected"), [("tcp://new:1", None), ("tls+tcp://new:1", "tls+tcp://new:1")]
)
async def test_an_encrypted_address_has_no_unencrypted_fallback(nursery, configured, expected):
    routes = Routes(Port(Network(nursery, Weather()), "n1"))
    routes.configured = {"n2": configured}
    routes.store("n2", "tls+tcp://old:1", prefers_file=False)
    assert routes.get("n2").configured == expected


@pytest.mark.long
async def test_the_status_shows_an_address_from_the_file_that_also_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(Port, "trouble_with", lambda *_: "no route to host")
    async with on_old_network(tmp_path) as cluster:
        await move(cluster, NEW | {"n2": "tcp://typo.test:1"}, started=["n1"])
        await trio.sleep(4 * PATIENCE)
        status = await cluster["n1"].node.status(timeout=1.0)
        causes = " ".join(finding.cause for finding in status.findings)
        assert "tcp://typo.test:1 (from the file of n1) also fails" in causes


@pytest.mark.parametrize(("leader", "host"), [("n1", "n1"), ("n3", "n2")])
def test_an_address_is_changed_on_a_host_that_can_call_the_leader(leader, host):
    member = MemberStatus("n1", OLD["n1"], voter=True, role="unknown", reachable=False)
    trouble = troubles.with_origin("no route to host", "192.0.2.21")
    assert links.remedy("n2", member, trouble, leader).on == host
