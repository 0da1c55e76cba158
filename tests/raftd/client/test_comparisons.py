"""Both clients pass the comparisons of a transaction on to the node."""

import pytest

from raftd.client import AsyncClient, Client, Compare, Put
from tests.raftd.varlink.fake_node import FakeNode
from tests.raftd.varlink.handler_calls import A, B, Socket

FALSE_COMPARISONS = [
    Compare("a", value="other"),
    Compare("a", absent=True),
    Compare("a", version=9),
    Compare("a", created=9),
    Compare("a", modified=9),
    Compare("a", "!=", value="b"),
]


class RecordingPool:
    """Takes the place of a client's connections, and keeps the last call instead of sending it."""

    async def do(self, call, _timeout):
        self.call = call


@pytest.mark.parametrize("kind", [Client, AsyncClient], ids=["sync", "async"])
async def test_a_transaction_whose_comparison_fails_leaves_the_key_alone(kind):
    node = FakeNode()
    socket = Socket(node)
    await socket.call("KV.Put", key=A, value=B)
    client = kind()
    pool = client._pool = RecordingPool()
    for comparison in FALSE_COMPARISONS:
        pending = client.txn([comparison], [Put("a", "overwritten")])
        if kind is AsyncClient:
            await pending
        await socket.call("KV.Txn", **pool.call.parameters)
        assert node.items[b"a"].value == b"b", comparison
