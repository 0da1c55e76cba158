"""Finds the members that have not applied a change to a client's entry: `outdated_members`.

This is needed only below feature level 4. From then on the leader checks the entry, so an outdated
member cannot accept a write or a keep-alive.
"""

from __future__ import annotations

import trio

from raftd.node.admin.poll import poll
from raftd.node.node import Node
from raftd.state_machine import features

POLL_TIMEOUT = 2.0
"""Seconds that members have to apply the change and report that."""
_INTERVAL = 0.1


async def outdated_members(node: Node, client: str, revision: int, deadline: float) -> list[str]:
    """Wait briefly until all members have applied `revision`. Returns a warning if some have not.

    It leaves half of the time until `deadline` for the response."""
    if node.feature_level >= features.RELEASE_0_4:
        return []
    outdated = set(node.core.state.configuration.joined)
    until = min(trio.current_time() + POLL_TIMEOUT, (trio.current_time() + deadline) / 2)
    with trio.move_on_at(until):
        async with trio.open_nursery() as nursery:
            for name in sorted(outdated):
                nursery.start_soon(_discard_when_applied, node, name, revision, outdated)
    if not outdated:
        return []
    warning = (
        f"these members have not confirmed the change: {', '.join(sorted(outdated))}. Until they"
        f' apply it, their etcd ports can accept writes and keep-alives of "{client}" under its old'
        " permissions; repair them (see `raftctl doctor`), or stop those that `raftctl status`"
        " shows as safe to stop"
    )
    return [warning]


async def _discard_when_applied(node: Node, name: str, revision: int, outdated: set[str]) -> None:
    while True:
        if name == node.name:
            applied_index = node.applied_index
        else:
            report = (await poll(node.peers, [name], POLL_TIMEOUT)).get(name)
            applied_index = report.applied_index if report else 0
        if applied_index >= revision:
            outdated.discard(name)
            return
        await trio.sleep(_INTERVAL)
