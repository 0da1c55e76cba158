"""The services Lock and Election when several compete."""

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store


async def queue(port, method, lease, headers=(), **more):
    await port.call("LeaseGrant", ID=lease, TTL=60)
    return await port.begin(method, {"name": b"job", "lease": lease, **more}, headers=headers)


async def test_a_lock_skips_waiters_that_gave_up_or_lost_their_lease(autojump_clock, port):
    first, leaves, expires = [await queue(port, "Lock", lease) for lease in (9, 8, 7)]
    impatient = await queue(port, "Lock", 6, [("grpc-timeout", "1S")])
    second, third = [await queue(port, "Lock", lease) for lease in (5, 4)]
    leaves.cancel()
    await port.wait(1)
    await port.call("LeaseRevoke", ID=7)
    await port.cluster.crash((await port.cluster.leader()).name)
    await port.wait(5)
    assert (impatient.status[0], second.status) == (4, None)
    await port.call("Unlock", key=first.responses[0].key)
    assert expires.status == (2, "mutex: session is expired")
    assert (second.responses[0].key, third.status) == (b"job/5", None)
    await port.call("Unlock", key=b"job/5")


async def test_a_canceled_call_does_not_release_a_lock_that_its_key_has_acquired(
    autojump_clock, port
):
    await queue(port, "Lock", 1)
    abandoned = await queue(port, "Lock", 2)
    port.isolate()
    leader = await port.cluster.leader()
    await Store(leader.node).delete(b"job/1", caller=DAEMON, timeout=5)
    await port.wait(3)
    abandoned.cancel()
    await port.wait()
    port.cluster.network.heal()
    await port.wait(5)
    assert await leader.get("job/2") == ""


async def test_an_observer_sees_each_leader_and_each_value(autojump_clock, port):
    observer = await port.begin("Observe", {"name": b"job"})
    first, second = [await queue(port, "Campaign", n, value=b"%d" % n) for n in (1, 2)]
    await port.call("Proclaim", leader=first.responses[0].leader, value=b"again")
    assert second.status is None
    await port.call("Resign", leader=first.responses[0].leader)
    assert second.responses[0].leader.key == b"job/2"
    assert [each.kv.value for each in observer.responses] == [b"1", b"again", b"2"]


async def test_the_query_for_a_predecessor_fails_only_for_a_waiter_whose_key_is_gone(
    autojump_clock, port
):
    async def ask(created):
        newest = {"limit": 1, "sort_order": "DESCEND", "sort_target": "CREATE"}
        interval = {"key": b"job/", "range_end": b"job0"}
        return await port.call("Range", **interval, **newest, max_create_revision=created - 1)

    await port.call("LeaseGrant", ID=1, TTL=60)
    lock = (await port.call("Put", key=b"job/1", lease=1)).header.revision
    other = (await port.call("Put", key=b"job/note", lease=1)).header.revision
    assert not (await ask(lock)).kvs
    await port.call("LeaseRevoke", ID=1)
    assert await ask(lock) == (5, "etcdserver: requested lease not found")
    assert (await ask(other)).count == (await ask(1 << 60)).count == 0
