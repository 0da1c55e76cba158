"""`compare_clocks`: a leader asks the voters for their time, and tells raftd.node.clock."""

from __future__ import annotations

import trio

from raftd.node.admin.poll import poll
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.raft import quorum
from raftd.raft.state import LEADER

INTERVAL = 10.0
"""Seconds between two comparisons. The first one is at the beginning of a term."""
_TIMEOUT = 1.0


async def compare_clocks(core: Core, peers: Peers) -> None:
    """Runs until it is cancelled."""
    state = core.state
    while True:
        while state.role is not LEADER:
            await core.roles_changed.park()
        term, voters = state.current_term, state.configuration.voters
        asked = trio.current_time()
        times = [core.wall_clock()] if state.name in voters else []
        reports = await poll(peers, [name for name in voters if name != state.name], _TIMEOUT)
        times += [report.time_ms / 1000 for report in reports.values()]
        core.clock.compare([time - asked for time in times], quorum.size(voters))
        with trio.move_on_after(_TIMEOUT if core.clock.reached() is None else INTERVAL):
            while state.current_term == term:
                await core.roles_changed.park()
