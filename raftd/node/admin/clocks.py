"""Asks the voters for their time, and updates raftd.node.clock with the result."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.clock import is_agreement
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.raft.state import LEADER, Role
from raftd.scheduler.raw_clock import monotonic_time
from raftd.workloads.clocks import Bounds, majority_bounds

_POLL_INTERVAL = 1.0
"""Seconds between two checks whether the leader's comparison is out of date."""
_MIN_TIMEOUT = 1.0
"""Seconds to wait for the voters, unless half an election timeout is longer."""


async def compare_clocks(core: Core, peers: Peers) -> None:
    """Keep `core.clock` current while this node needs it. Runs until it is cancelled."""
    while True:
        while not _needs_the_time(core):
            await core.roles_changed.park()
        await refresh(core, peers)
        with trio.move_on_after(_POLL_INTERVAL):
            await core.roles_changed.park()


def _needs_the_time(core: Core) -> bool:
    """Return whether this node must compare clocks. A node makes its first comparison as a
    candidate, in time for its first entry as the leader."""
    role = core.state.role
    return role is LEADER or (role is not Role.FOLLOWER and core.clock.reached() is None)


async def refresh(core: Core, peers: Peers, *, force: bool = False) -> None:
    """Compare the clocks, unless another task has just done so.

    Without `force`, the comparison is also skipped if `core.clock` is current.
    """
    clock, called_at = core.clock, monotonic_time()
    if force or not clock.is_current:
        async with clock.comparing:
            if (force or not clock.is_current) and clock.compared_at <= called_at:
                await _compare(core, peers)


async def agreed_time_ms(core: Core, peers: Peers) -> int:
    """Return the majority's Unix time in milliseconds.

    An inconclusive comparison is repeated, because a voter that it missed may respond now.
    """
    await refresh(core, peers, force=not is_agreement(core.clock.bounds()))
    return int(core.clock.now() * 1000)


async def _compare(core: Core, peers: Peers) -> None:
    """Ask the voters. Once a majority agrees, a slow or dead voter is not waited for."""
    name = core.state.name
    voters = core.state.configuration.voters
    asked = monotonic_time()
    own = [core.wall_clock()] if name in voters else []

    def offsets(reports: Mapping[str, NodeReport]) -> Bounds | None:
        times = own + [report.time_ms / 1000 for report in reports.values()]
        return majority_bounds((time - asked for time in times), len(voters))

    reports = await poll(
        peers,
        [voter for voter in voters if voter != name],
        max(_MIN_TIMEOUT, core.settings.raft.election_timeout[0] / 2),
        is_enough=lambda reports: is_agreement(offsets(reports)),
    )
    core.clock.update(offsets(reports))
