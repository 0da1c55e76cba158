"""`catch_up`: the read barrier that precedes every backup."""

from __future__ import annotations

from raftd.node.node import Node
from raftd.node.requests.lanes import NODE
from raftd.state_machine.kv.commands import Get, encode
from raftd.state_machine.kv.queries import decode_items

_ANY_READ = encode(Get(b"raftd/"))


async def catch_up(node: Node, timeout: float) -> int:
    """Wait until this node has applied every write that was acknowledged before this call.

    Returns an index that covers those writes. Compare the finished copy with that index, because a
    leader's snapshot can replace the node's state with an older one at any time. Raises CallFailed.
    """
    answer = await node.read(_ANY_READ, stale=False, timeout=timeout, reader=NODE)
    return decode_items(answer).applied_index
