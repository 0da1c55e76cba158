"""Writes through the etcd port change a key only if their conditions hold."""

import pytest

from tests.raftd.etcd.virtual import port_of
from tests.raftd.node.cluster import running

KEY = b"job/1"
"""The key of lease 1 in the lock or election "job"."""


@pytest.fixture
async def port(tmp_path):
    """The port of a single node, with the leases 1 and 2."""
    async with (
        running(tmp_path, 1) as cluster,
        port_of(cluster, await cluster.leader(), tmp_path) as port,
    ):
        for lease in (1, 2):
            await port.call("LeaseGrant", ID=lease, TTL=60)
        yield port


async def stored(port):
    """Return the versions of KEY: one, or none if the key does not exist."""
    return list((await port.call("Range", key=KEY)).kvs)


IS_ABSENT = {"key": KEY, "target": "VERSION", "version": 0}
PUT = {"request_put": {"key": KEY, "value": b"overwritten"}}
TRANSACTIONS = {
    "fast-path": {"compare": [IS_ABSENT], "success": [PUT]},
    "nested": {"success": [{"request_txn": {"compare": [IS_ABSENT], "success": [PUT]}}]},
    "interval": {
        "compare": [IS_ABSENT],
        "success": [{"request_delete_range": {"key": b"job/", "range_end": b"job0"}}],
    },
}


@pytest.mark.parametrize("kind", TRANSACTIONS)
async def test_a_transaction_whose_comparison_fails_leaves_the_key_alone(port, kind):
    await port.call("Put", key=KEY, value=b"first")
    before = await stored(port)
    response = await port.call("Txn", **TRANSACTIONS[kind])
    assert await stored(port) == before
    assert response.succeeded == (kind == "nested")


@pytest.mark.parametrize("method", ["Proclaim", "Resign"])
async def test_a_former_leader_cannot_change_a_later_leadership_with_the_same_key(port, method):
    former = (await port.call("Campaign", name=b"job", lease=1, value=b"former")).leader
    await port.call("Resign", leader=former)
    await port.call("Campaign", name=b"job", lease=1, value=b"current")
    before = await stored(port)
    await port.call(method, leader=former)
    assert await stored(port) == before


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
async def test_queueing_again_does_not_rewrite_the_key(port, method):
    await port.call("Campaign", name=b"job", lease=1, value=b"value")
    before = await stored(port)
    same_value = {"value": b"value"} if method == "Campaign" else {}
    await port.call(method, name=b"job", lease=1, **same_value)
    assert await stored(port) == before


async def test_a_canceled_call_does_not_delete_a_newer_key_of_the_same_lease(port):
    await port.call("Lock", name=b"job", lease=2)
    canceled = await port.begin("Lock", {"name": b"job", "lease": 1})
    await port.call("Unlock", key=KEY)
    retry = await port.begin("Lock", {"name": b"job", "lease": 1})
    canceled.cancel()
    await port.wait()
    await port.call("Unlock", key=b"job/2")
    assert [response.key for response in retry.responses] == [KEY]
