"""`OldVoters`: the voters of the cluster from whose data this cluster was restored or recovered.

A majority of them can still renew leases, so the same service could run in both clusters. The
offline commands and the running node both use `survey` to look for such a majority.

The record is the value of the key `raftd/old-voters`, a JSON object:

    {"addresses": {"node1": "tls+tcp://192.0.2.1:7001", "node2": "...", "node3": ""}}
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec
import trio

from raftd.raft import quorum
from raftd.transport import occupants
from raftd.transport.errors import Unreachable
from raftd.wire.client_messages import CloneResponse
from raftd.wire.codec import Envelope

TIMEOUT_S = 3.0

IsOurs = Callable[[str, str], Awaitable[bool]]
"""Takes an old voter's name and address, and returns whether the node at that address belongs to
the new cluster. May raise Unreachable."""


class OldVoters(msgspec.Struct, frozen=True):
    addresses: dict[str, str]
    """The address of each voter, by name. It is empty for a voter that cannot return."""

    def is_majority(self, names: Collection[str]) -> bool:
        return len(names) >= quorum.size(tuple(self.addresses))

    def can_form_majority(self, without: Collection[str] = ()) -> bool:
        """Return whether the voters that may still exist are a majority."""
        remaining = [name for name, url in self.addresses.items() if url and name not in without]
        return self.is_majority(remaining)

    def describe(self, names: Collection[str]) -> str:
        return ", ".join(f"{name} at {self.addresses[name]}" for name in sorted(names))


class Survey(NamedTuple):
    running: set[str]
    """The old voters at whose addresses a node responds that is not of the new cluster."""
    replaced: set[str]
    """The old voters at whose addresses a node of the new cluster responds."""


async def survey(addresses: Mapping[str, str], is_ours: IsOurs | None) -> Survey:
    """Find out who responds at the old voters' `addresses`. `is_ours` is None if the new cluster
    has no nodes yet. A node that cannot be identified counts as an old one."""
    responding = await occupants.running_nodes(addresses)
    replaced: set[str] = set()

    async def identify(name: str) -> None:
        with suppress(Unreachable):
            if is_ours is not None and await is_ours(name, addresses[name]):
                replaced.add(name)

    async with trio.open_nursery() as nursery:
        for name in responding:
            nursery.start_soon(identify, name)
    return Survey(responding - replaced, replaced)


def is_from_cluster(response: Envelope, cluster_id: bytes) -> bool:
    """Return whether the response to a passed-on `CloneRequest` comes from the given cluster.

    That request has no effect on its recipient. A node repeats the cluster ID if it has the same.
    A node of 0.7.0 does not, but it recognizes its own node ID in the request."""
    message = response.message
    knows_node_id = isinstance(message, CloneResponse) and message.start != "none"
    return response.cluster_id == cluster_id or knows_node_id
