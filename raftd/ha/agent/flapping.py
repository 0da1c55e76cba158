"""Counts the moves that a health check causes, and slows them down if the set is flapping.

Each such move is a key under `keys.FLAPS` that expires with its own lease. The count therefore
needs no synchronized clocks, and outlasts the agents. Only a holder backs off, by keeping the lock,
so the queue's ranking is unchanged, and a set that runs nowhere never waits.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.client.values import Put
from raftd.errors import CallFailed
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.decisions import is_flapping
from raftd.ha.agent.queue import Queue
from raftd.workloads.keys import flaps_of
from raftd.workloads.services import FLAP_WINDOW_S

MIN_RUN_S = 30.0 - POLL_S
"""A flapping set stays on a host for this long after its start."""


def record(queue: Queue) -> None:
    """Record that the check has made this host give the set up."""
    with suppress(CallFailed):
        lease = queue.grant(FLAP_WINDOW_S)
        queue.write(Put(f"{flaps_of(queue.unit)}{lease:x}.node", queue.node, lease=lease))


def must_wait(agent: Agent, successor: str) -> bool:
    """Return whether a holder whose check fails keeps the set for now. It does so only if the check
    has recently taken the set from the successor, too. Raises CallFailed."""
    check = agent.standby_check
    if check is None or check.settings.exclusive:
        return False
    if not agent.runner.is_up or agent.host.now() >= agent.runner.active_at + MIN_RUN_S:
        return False
    recent_moves = agent.queue.page(flaps_of(agent.name)).items
    return is_flapping([move.value for move in recent_moves], successor)
