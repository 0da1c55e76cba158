"""`report` decides when a starting node tells systemd that it is ready.

A node of a larger cluster is ready immediately, so that the hosts can start in any order. The only
voter depends on no other node, so it is ready when it can write, or knows that it cannot.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from raftd.node.node import Node
from raftd.raft.state import LEADER

log = logging.getLogger("raftd.daemon")

TIMEOUT_S = 10.0
_POLL_INTERVAL_S = 0.01


async def report(node: Node, ready: Callable[[], None]) -> None:
    """Call `ready` within TIMEOUT_S. If the only voter cannot write by then, log the reason."""
    deadline = trio.current_time() + TIMEOUT_S
    while node.core.state.is_only_voter and (step := _pending_step(node)):
        problem = node.report().problem
        if problem or trio.current_time() >= deadline:
            log.warning("%s has started but cannot write: %s", node.name, problem or step)
            break
        await trio.sleep(_POLL_INTERVAL_S)
    ready()


def _pending_step(node: Node) -> str | None:
    """Return what the only voter must still do before it accepts all writes, or None."""
    state = node.core.state
    if state.role is not LEADER:
        return "it has not become the leader yet"
    if node.applied_index < state.term_start_index:
        return "it is still applying its log"
    # With other members, the feature level also depends on their releases.
    is_alone = state.configuration.joined == (node.name,)
    if is_alone and node.feature_level < node.core.settings.feature_level:
        return "it is still raising the feature level"
    return None
