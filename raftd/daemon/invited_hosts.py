"""`watch` tells the node which hosts run another node although they have not joined.

The node itself never calls these hosts, so it would not notice that they form another cluster.
"""

from __future__ import annotations

import trio

from raftd.node.node import Node
from raftd.transport import occupants

INTERVAL_S = 10.0
"""This stays below a firewall's rate limit, such as that of `ufw limit`."""


async def watch(node: Node) -> None:
    state = node.core.state
    while True:
        members = state.configuration
        invited = {}
        # A follower may not have heard yet that a host has joined.
        if state.is_only_voter or state.leader == state.name:
            addresses = members.addresses.items()
            invited = {name: url for name, url in addresses if not members.has_joined(name)}
        node.peers.occupied = await occupants.running_nodes(invited)
        await trio.sleep(INTERVAL_S)
