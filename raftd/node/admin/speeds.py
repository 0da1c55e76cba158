"""Estimates how long a commit would take with each voter as the leader: `measure` and `Speeds`.

On the leader's request, each voter times one large request to each other voter, and reports those
times and that of its disk.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress

import trio

from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.core import Core
from raftd.node.health import SLOW
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.raft import quorum
from raftd.raft.configuration import Configuration
from raftd.raft.state import Settings
from raftd.transport.transport import BACKLOG_BYTES, Unreachable
from raftd.wire.client_messages import ReportRequest

PROBE_BYTES = BACKLOG_BYTES
"""This exceeds every MTU. It also makes heartbeats use a second connection, so a probe that is lost
does not block them."""
MAX_PAUSE = 0.23
"""Seconds for which a node sleeps before it probes; less with election timeouts under 1 s."""
FACTOR = 4
"""A leader is much slower than another if its commits take this many times as long."""


def noticeable(settings: Settings) -> float:
    """Return the seconds below which a delay is never a reason to change the leader."""
    return max(SLOW, settings.election_timeout[0] / 10)


async def probe(core: Core, peers: Peers, names: Iterable[str]) -> dict[str, int]:
    """Return the milliseconds that a large request to each of the other `names` takes.

    A request that fails counts as the longest election timeout. Times count from the planned end
    of a pause, so they include the delays of a process that rarely gets to run."""
    shortest, limit = core.settings.raft.election_timeout
    due = trio.current_time() + MAX_PAUSE * min(1.0, shortest)
    request = ReportRequest(padding=bytes(PROBE_BYTES))
    seconds = {name: limit for name in names if name != core.state.name and core.state.has(name)}

    async def ask(name: str) -> None:
        with suppress(Unreachable, PeerRefused):
            await peers.call(name, request, limit, bulk=True)
            seconds[name] = min(limit, trio.current_time() - due)

    await core.scheduler.until(due)
    with trio.move_on_at(due + limit):
        async with trio.open_nursery() as nursery:
            for name in seconds:
                nursery.start_soon(ask, name)
    return {name: math.ceil(each * 1000) for name, each in seconds.items()}


async def measure(core: Core, peers: Peers, voters: Iterable[str]) -> Speeds:
    """Have this leader and the other `voters` probe each other."""
    own, others = core.state.name, tuple(voters)
    limit = core.settings.raft.election_timeout[1]
    probed = core.scheduler.in_task(probe, core, peers, others)
    reports = await poll(peers, others, 2.5 * limit, probe=(own, *others))
    links = {name: each.links_ms for name, each in reports.items()} | {own: await probed}
    saves = {name: math.inf if r.problem else r.save_ms / 1000 for name, r in reports.items()}
    saves[own] = core.health.typical_save_s
    return Speeds(core.state.configuration, reports, links, saves, limit)


class Speeds:
    """One measurement. Results are in seconds; `limit` is the time of a probe that has failed."""

    def __init__(
        self,
        members: Configuration,
        reports: Mapping[str, NodeReport],
        links_ms: Mapping[str, Mapping[str, int]],
        saves: Mapping[str, float],
        limit: float,
    ) -> None:
        self._members = members
        self.reports = reports
        """The reports of the other voters that have responded."""
        self._links_ms = links_ms
        self._saves = saves
        self._limit = limit

    def commit_time(self, leader: str, *, backlog_bytes: int = 0, without: str = "") -> float:
        """Return how long `leader` would need to save an entry on its own disk and on a majority.

        The entry waits behind `backlog_bytes`. The voter `without` does not help."""
        load = 1 + backlog_bytes / PROBE_BYTES
        times = {
            name: self._link(leader, name) * load + self._saves.get(name, 0.0)
            for name in self._members.members
            if name != without
        }

        def suffices(time: float) -> bool:
            return quorum.has_majority(
                self._members, lambda name: times.get(name, math.inf) <= time
            )

        return max(self._saves[leader], min(filter(suffices, times.values()), default=math.inf))

    def has_failed(self, one: str, other: str) -> bool:
        """Return whether the probe from `one` to `other` got no response."""
        return self._links_ms[one].get(other, 0) / 1000 >= self._limit

    def _link(self, one: str, other: str) -> float:
        """Return the time of the slower direction: followers forward their writes to the leader."""
        if one == other:
            return 0.0
        both = (self._links_ms.get(a, {}).get(b) for a, b in ((one, other), (other, one)))
        known = [each / 1000 for each in both if each is not None]
        if other in self._links_ms:
            return max(known, default=math.inf)
        # `other` has sent no report: it is down, or its messages do not reach the current leader.
        is_up = one in self.reports and known and known[0] < self._limit
        return known[0] if is_up else math.inf
