"""A node that is behind, cannot apply, or was removed, and what monitoring sees of it."""

from random import Random

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from raftd.api.base.access import DAEMON, Caller
from raftd.errors import Refused
from raftd.etcd.messages import pb
from raftd.etcd.methods import METHODS
from raftd.raft.changes import RemoveMember
from raftd.state_machine import features
from tests.raftd.etcd.virtual import GRPC, PROGRESS, create, framed, port_of
from tests.raftd.node.cluster import until


async def page(port, path):
    client = port.server.connect()
    answer = await client.ask(b"GET %s HTTP/1.0\r\n\r\n" % path.encode())
    if not answer:  # a linearizable read needs the leader
        await port.wait()
        answer = await client.ask()
    return int(answer.split()[1]), answer.partition(b"\r\n\r\n")[2].decode()


async def test_a_node_below_the_baseline_is_alive_but_not_healthy(
    autojump_clock, port, monkeypatch
):
    paths = "/health", "/readyz", "/livez"
    assert [(await page(port, path))[0] for path in paths] == [200, 200, 200]
    monkeypatch.setattr(features, "BASELINE", features.BASELINE + 1)
    assert [(await page(port, path))[0] for path in paths] == [503, 503, 200]
    assert "writes require feature level" in (await page(port, "/health"))[1]


@pytest.mark.long
async def test_progress_never_goes_back_nor_precedes_the_start(autojump_clock, port):
    dice, api, watches = Random(1), port.port.api, []
    leader = await port.cluster.leader()
    for _ in range(25):
        revision = (await leader.put(dice.choice("ab"), "")).revision
        match dice.randrange(6):
            case 0:
                port.isolate()
            case 1:
                port.cluster.network.heal()
            case 2 | 3:
                starts = [max(1, revision + dice.randint(-4, 4)) for _ in range(2)]
                requests = [create(b"a", start_revision=n, progress_notify=True) for n in starts]
                at_socket = api.watches.watch(b"a", after=starts[0] - 1, caller=DAEMON)
                port.port.scheduler.in_task(_follow, at_socket, told := [starts[0] - 1])
                watches.append((await port.begin("Watch", *requests), starts, told))
        for watch, _, _ in watches:
            watch.send(PROGRESS)
        await port.wait(dice.choice([0.1, 0.1, 1]))
    answered = 0
    for watch, starts, told in watches:
        assert told == sorted(set(told))
        for number, start in enumerate(starts):
            own = [each for each in watch.responses[2:] if each.watch_id in {number, -1}]
            revisions = [start - 1, *(each.header.revision for each in own)]
            assert revisions == sorted(revisions)
            answered += sum(each.watch_id == -1 for each in own)
    assert answered > 20


async def _follow(watch, told):
    with watch:
        while True:
            told.append((await watch.next()).revision)


async def test_a_node_that_cannot_apply_makes_waiting_clients_use_another_node(
    autojump_clock, port
):
    async def waiting():
        return [
            await port.begin("Watch", create(b"a")),
            await port.begin("Observe", {"name": b"job"}),
            await port.begin("Lock", {"name": b"job", "lease": 2}),
            await port.begin("Campaign", {"name": b"job", "lease": 3}),
        ]

    for lease in (1, 2, 3):
        await port.call("LeaseGrant", ID=lease, TTL=60)
    await port.call("Lock", name=b"job", lease=1)
    calls, alive = await waiting(), await port.begin("LeaseKeepAlive", {"ID": 2})
    port.host.node.core.health.set_state_problem("the disk is full", "disk-full")
    await port.wait(3)
    assert [each.status for each in calls] == [None] * 4
    await port.wait(6)
    calls += await waiting()
    assert [each.status[0] for each in (*calls, alive)] == [14] * 9
    assert "the disk is full" in calls[0].status[1]
    port.host.node.core.health.set_state_problem(None)
    await port.wait(1)
    assert (await port.call("Range", key=b"job/", range_end=b"job0")).count == 3
    assert (await port.begin("Watch", create(b"a"))).status is None


async def test_a_node_that_cannot_apply_is_out_of_service(autojump_clock, port):
    health = port.host.node.core.health
    health.set_state_problem("the disk is full", "disk-full")
    await port.wait(8)
    outcomes = {}
    for method in METHODS:
        name = method.name.partition("/")[2]
        outcomes[name] = (await port.begin(name, {})).status
        if method.needs_store and name != "MemberList":
            assert outcomes[name] == (14, f"raftd: {port.host.node.lag.reason}"), name
    assert outcomes["Authenticate"] == outcomes["Put"]
    assert "the disk is full" in str((await port.call("Status")).errors)
    assert len((await port.call("MemberList")).members) == 3
    paths = "/health", "/readyz", "/livez"
    assert [(await page(port, path))[0] for path in paths] == [503, 503, 200]
    health.set_state_problem(None)
    await port.wait(1)
    assert (await port.call("Put", key=b"a")).header.revision


@pytest.mark.long
async def test_a_waiter_at_a_node_that_cannot_apply_blocks_no_lock(autojump_clock, port, tmp_path):
    """The waiter does not give up, and knows no other node. A session on the socket survives."""
    leader = await port.cluster.leader()
    async with (
        port_of(port.cluster, leader, tmp_path) as healthy,
        port.port.api.leases.session(caller=DAEMON, timeout=5) as session,
    ):
        for lease, ttl in (1, 60), (2, 10), (3, 60):
            await healthy.call("LeaseGrant", ID=lease, TTL=ttl)
        await healthy.call("Lock", name=b"job", lease=1)
        await port.begin("Lock", {"name": b"job", "lease": 2})
        behind = await healthy.begin("Lock", {"name": b"job", "lease": 3})
        port.host.node.core.health.set_state_problem("the disk is full", "disk-full")
        await healthy.call("LeaseRevoke", ID=1)
        for _ in range(11):
            await port.begin("LeaseKeepAlive", {"ID": 2})
            await healthy.wait(2)
        assert behind.status == (0, "")
        assert session.until_ms > (trio.current_time() + 10) * 1000


async def remove(port):
    leader = await port.cluster.leader()
    await leader.node.change_members(
        RemoveMember(port.host.name), dry_run=False, force=True, timeout=5
    )
    await until(lambda: port.host.node.core.state.is_removed)


@pytest.mark.parametrize("fault", ["removed", "diverged", "stuck"])
async def test_patroni_gets_no_response_from_a_node_that_is_out_of_service(
    autojump_clock, port, fault
):
    async def status_for(agent):
        body = b'{"key": "YQ==", "serializable": true}'
        head = b"POST /v3/kv/range HTTP/1.0\r\nUser-Agent: %s\r\nContent-Length: %d\r\n\r\n"
        wire = port.server.connect()
        answer = await wire.ask(head % (agent, len(body)) + body)
        assert wire.is_closed
        return answer[9:12]

    assert await status_for(b"Patroni/3.0.2") == b"200"
    if fault == "removed":
        await remove(port)
    elif fault == "diverged":
        port.host.node.core.health.wrong_state = "it differs"
    else:
        port.host.node.core.health.set_state_problem("the disk is full", "disk-full")
        await port.wait(8)
    assert (await status_for(b"Patroni/3.0.2"), await status_for(b"curl")) == (b"", b"503")


async def test_a_watch_on_the_socket_fails_when_its_node_is_removed(autojump_clock, port):
    watch = port.port.api.watches.watch(b"a", caller=Caller(0))
    following = port.port.scheduler.in_task(_follow, watch, [], failures=(Refused,))
    await remove(port)
    await port.wait(6)
    assert "was removed" in str(following.error)


async def test_a_removed_member_answers_no_read(autojump_clock, port):
    await port.call("Put", key=b"a")
    old = await port.begin("Watch", create(b"a"))
    await remove(port)
    stale = {"key": b"a", "serializable": True}
    calls = [
        await port.begin("Range", stale),
        await port.begin("Txn", {"success": [{"request_range": stale}]}),
        await port.begin("Watch", create(b"a", start_revision=1)),
        *[await port.begin(name, {}) for name in ("Observe", "MemberList", "Snapshot")],
    ]
    assert [(each.status[0], each.responses) for each in calls] == [(14, [])] * 6
    assert (await page(port, "/readyz/serializable_read"))[0] == 503
    await port.wait(3)
    assert old.status[0] == 14


@pytest.mark.long
async def test_monitoring_sees_the_loss_of_the_quorum(autojump_clock, port):
    async def values():
        families = text_string_to_metric_families((await page(port, "/metrics"))[1])
        return {(s.name, *s.labels.values()): s.value for each in families for s in each.samples}

    def ask(method, service=""):
        request = framed(pb.HealthRequest(service=service).SerializeToString())
        return port.streams.request(f"/grpc.health.v1.Health/{method}", request, headers=GRPC)

    serving, not_serving = framed(b"\x08\x01"), framed(b"\x08\x02")
    check, unknown, watch = ask("Check"), ask("Check", "other"), ask("Watch")
    await port.wait(3)
    assert port.streams.bodies[check] == port.streams.bodies[watch] == serving
    assert port.streams.headers[unknown]["grpc-status"] == "5"
    found, fsyncs = await values(), "etcd_disk_wal_fsync_duration_seconds"
    assert (found["etcd_server_has_leader",], found["etcd_server_is_leader",]) == (1, 0)
    assert found["etcd_server_leader_changes_seen_total",] == 1
    assert found["etcd_mvcc_db_total_size_in_bytes",] == (await port.call("Status")).dbSize
    assert found[f"{fsyncs}_bucket", "8.192"] == found[f"{fsyncs}_count",] > 0
    assert await page(port, "/livez?verbose") == (200, "[+]serializable_read ok\nok\n")
    assert (await page(port, "/readyz/nothing"))[0] == 404

    port.isolate()
    await port.wait(15)
    assert port.streams.bodies[watch] == serving + not_serving
    assert (await values())["etcd_server_has_leader",] == 0
    failed = "[-]linearizable_read failed: RAFT NO LEADER\n"
    assert await page(port, "/readyz/linearizable_read") == (503, failed)
    assert (await page(port, "/readyz"))[0] == 503
    for path in ("?exclude=linearizable_read", "/serializable_read", "/data_corruption"):
        assert await page(port, f"/readyz{path}") == (200, "ok\n")
