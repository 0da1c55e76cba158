"""Transfers leadership to another node. These functions run on the current leader."""

from __future__ import annotations

import trio

from raftd.errors import OutcomeUnknown, Refused
from raftd.node.core import Core
from raftd.raft.raft import Busy, NotLeader, TransferRefused
from raftd.raft.state import Role


async def transfer(core: Core, target: str | None, timeout: float, reason: str = "transfer") -> str:
    """Transfer leadership to `target`, or to the best-prepared member, and return the new leader's
    name. Raises Refused, OutcomeUnknown."""
    state = core.state
    if target == state.name:
        return target
    try:
        target = core.raft.transfer_leadership(target, reason)
    except (NotLeader, Busy, TransferRefused) as error:
        raise Refused(str(error)) from error
    with trio.move_on_after(timeout) as waited:
        while state.role is Role.LEADER and state.transfer is not None:
            await core.roles_changed.park()
        while state.role is not Role.LEADER and state.leader is None:
            await core.roles_changed.park()
    if state.leader == target:
        return target
    if waited.cancelled_caught:
        raise OutcomeUnknown(f"{target} has not become the leader yet")
    raise Refused(f"{target} did not take over in time; {state.leader or 'no node'} is the leader")


async def wait_for_successor(core: Core, timeout: float) -> None:
    """Wait until another node is the leader, for at most `timeout` seconds."""
    with trio.move_on_after(timeout):
        while core.state.role is Role.LEADER:
            await core.roles_changed.park()
        while core.state.leader is None:
            await core.roles_changed.park()
