"""`Endpoints` reports what remote clients need to choose a node: members, URLs and the leader.

Each node stores its ID, followed by its URLs, in raftd/etcd/members/NAME (publishing.py). A value
left by a former member of that name, or by the cluster of a restored backup, has another ID and is
ignored.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec
import trio

from raftd.api.base.access import DAEMON, Action, Caller, check
from raftd.api.kv.store import Store
from raftd.errors import Code, Refused
from raftd.node.admin.reports import NodeReport
from raftd.node.node import Node
from raftd.node.timings import BOUNDS
from raftd.state_machine import features
from raftd.workloads import keys

MEMBERS = keys.ETCD_MEMBERS.encode()
_NEW_SECONDS = 10.0
_WAIT_TIMEOUT = 0.5
"""Seconds that a newly started node waits for the URLs of the others. Clients cache the first list
for minutes."""


class Endpoint(msgspec.Struct, frozen=True):
    """A member. `address` is for its peers, `urls` are for clients."""

    id: int
    name: str
    address: str
    is_voter: bool
    urls: tuple[str, ...]


def check_member(node: Node) -> None:
    """Raise Refused if the node was removed, because its state is permanently out of date."""
    if node.core.state.is_removed:
        reason = f"{node.name} was removed from the cluster; use another node"
        raise Refused(reason, code=Code.UNAVAILABLE)


class Endpoints:
    """Responds from this node's local state. `urls` are this node's client URLs."""

    def __init__(self, node: Node, store: Store, urls: Sequence[str] = ()) -> None:
        self._node = node
        self._store = store
        self._urls = tuple(urls)

    @property
    def cluster_id(self) -> int:
        return self._number("", 0)

    @property
    def id(self) -> int:
        return self._number(self._node.name, self._node.core.disk.identity.membership_index)

    def id_of(self, name: str) -> int:
        return self._number(name, self._node.core.state.configuration.since.get(name, 0))

    def _number(self, name: str, membership_index: int) -> int:
        """Derive an ID. It has 63 bits, because some clients have no unsigned integers."""
        text = self._node.core.disk.identity.cluster_id + f"{name} {membership_index}".encode()
        return int.from_bytes(hashlib.sha256(text).digest()[:8]) >> 1

    @property
    def own_value(self) -> bytes | None:
        """The value that this node's key should have, or None if it has no etcd port."""
        return " ".join([f"{self.id:x}", *self._urls]).encode() if self._urls else None

    @property
    def address(self) -> str:
        """This node's address for its peers, or ""."""
        return self._node.core.state.configuration.addresses.get(self._node.name, "")

    @property
    def term(self) -> int:
        return self._node.core.state.current_term

    @property
    def leader(self) -> str | None:
        """The leader, or None if it is unknown or has been silent for an election timeout. A
        learner would otherwise report a dead leader indefinitely."""
        state = self._node.core.state
        silence = self._node.core.scheduler.now - state.last_leader_contact
        is_heard = state.leader == state.name or silence < state.settings.election_timeout[1]
        return state.leader if is_heard else None

    @property
    def expects_leader(self) -> bool:
        """Whether the node knows no leader because it has just started, or its leader has just
        exited."""
        return self._node.core.expects_leader

    async def wait_for_leader(self, timeout: float) -> None:
        await self._node.core.wait_for_leader(timeout)

    @property
    def election_timeout(self) -> float:
        """The minimum election timeout, in seconds."""
        return self._node.core.settings.raft.election_timeout[0]

    @property
    def serves_clients(self) -> bool:
        core = self._node.core
        return core.health.wrong_state is None and not core.state.is_removed

    @property
    def wrong_state(self) -> str | None:
        """Why this node's state cannot be trusted."""
        return self._node.core.health.wrong_state

    @property
    def why_stuck(self) -> str | None:
        """Why this node has applied nothing for a while, although it should have."""
        lag = self._node.lag
        return lag.reason if lag.is_stuck else None

    @property
    def why_below_baseline(self) -> str | None:
        """Why this node's feature level is too low for writes, or None."""
        return features.why_below_baseline(self._node.name, self._node.feature_level)

    @property
    def leader_changes(self) -> int:
        return sum(self._node.recorder.elections.values())

    @property
    def fsyncs(self) -> tuple[Sequence[float], Sequence[int], float]:
        """The bounds of a histogram, the count of each bucket, and the sum in seconds."""
        histogram = self._node.core.timings.fsync
        return BOUNDS, histogram.counts, histogram.sum

    def report(self, *, caller: Caller) -> NodeReport:
        check(caller, Action.STATUS)
        return self._node.report()

    async def probe(self, *, stale: bool, caller: Caller, timeout: float) -> None:
        """Raise CallFailed unless this node can serve a read."""
        check(caller, Action.STATUS)
        check_member(self._node)
        await self._store.get(MEMBERS, stale=stale, caller=DAEMON, timeout=timeout)

    async def members(self, *, caller: Caller, timeout: float) -> list[Endpoint]:
        """Return all members with their client URLs. Raises CallFailed."""
        check_member(self._node)
        is_new = self.report(caller=caller).uptime_ms < _NEW_SECONDS * 1000
        found = await self.known_members(timeout)
        with trio.move_on_after(_WAIT_TIMEOUT):
            while is_new and not all(each.urls for each in found):
                await trio.sleep(_WAIT_TIMEOUT / 10)
                found = await self.known_members(timeout)
        return found

    async def known_members(self, timeout: float) -> list[Endpoint]:
        stored = await self._store.range(MEMBERS, stale=True, caller=DAEMON, timeout=timeout)
        rows = (item.value.decode(errors="replace").split(" ") for item in stored.items)
        urls = {row[0]: tuple(row[1:]) for row in rows} | {f"{self.id:x}": self._urls}
        members = self._node.core.state.configuration
        return [
            Endpoint(
                self.id_of(name),
                name,
                members.addresses.get(name, ""),
                members.is_voter(name),
                urls.get(f"{self.id_of(name):x}", ()),
            )
            for name in members.members
        ]
