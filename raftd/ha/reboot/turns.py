"""Reads and changes the turn to reboot, which raftd.workloads.reboots describes."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from raftd.client.values import Delete, Put
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional
from raftd.ha.cluster.connection import NodeConnection
from raftd.reports import ClusterStatus
from raftd.workloads import clocks, reboots
from raftd.workloads.keys import REBOOT
from raftd.workloads.reboots import Turn

FREE_IT = f"run `raftctl kv delete {REBOOT}` to let other hosts reboot"


def read(connection: NodeConnection, *, stale: bool = False) -> Turn | None:
    """Return the current turn, or None if no host has it. Raises Failure.

    Unless the read is `stale`, this node has then applied everything committed before the call."""
    written = conditional.last_change(connection, REBOOT, stale=stale)
    if written is None:
        return None
    try:
        return reboots.read(written.value or b"", written.time_ms or 0, written.revision)
    except ValueError:
        message = f"the key {REBOOT} does not contain a valid reboot turn; {FREE_IT}"
        raise Failure(message, ExitCode.REFUSED) from None


def take(
    connection: NodeConnection, before: Turn | None, turn: Turn, lease: int | None = None
) -> bool:
    """Take the turn. Return False if it has changed since it was `before`. Raises Failure."""
    revision = conditional.ABSENT if before is None else before.revision
    put = Put(REBOOT, reboots.encode(turn), lease=lease)
    return conditional.write(connection, {REBOOT: revision}, put)


def keep_drained(connection: NodeConnection, node: str) -> None:
    """Record that the node stays drained after its turn, if it has the turn. Raises Failure."""
    try:
        turn = read(connection, stale=True)  # a drain does not need a quorum otherwise
    except Failure:
        return  # No host can finish a turn that is invalid.
    if turn is None or turn.node != node or turn.drained:
        return
    if not take(connection, turn, turn._replace(drained=True)):
        message = f"the reboot of {node} has just finished, which may have undrained it"
        raise Failure(f"{message}: repeat the command", ExitCode.REFUSED)


def update(connection: NodeConnection, turn: Turn, change: Callable[[Turn], Turn]) -> Turn | None:
    """Change a turn, keeping concurrent changes such as a drain. Return the changed turn, or None
    if the turn has ended. Raises Failure."""
    while True:
        latest = read(connection)
        if latest is None or (latest.node, latest.boot) != (turn.node, turn.boot):
            return None
        changed = change(latest)
        if changed == latest or take(connection, latest, changed):
            return changed


def release(connection: NodeConnection, turn: Turn) -> None:
    """Release the turn, unless it has changed since it was read. Raises Failure."""
    conditional.write(connection, {REBOOT: turn.revision}, Delete(REBOOT))


def describe(turn: Turn, status: ClusterStatus) -> str:
    """Describe which host has the turn, since when, and what it is waiting for."""
    since = formats.moment(turn.since_ms)
    if turn.boot == reboots.NO_BOOT:
        return f"{turn.node} has been restarting its node since {since}"
    return f"{turn.node} has had the turn to reboot since {since}: {_state(turn, status)}"


def _state(turn: Turn, status: ClusterStatus) -> str:
    holder = status.member(turn.node)
    if holder is None:
        return "it is no longer a member, so the next host may reboot"
    if not holder.reachable:
        return "it does not respond"
    if holder.problem:
        return holder.problem
    if turn.failed:
        return reboots.describe_failed(turn)
    if turn.services:
        return "its node is healthy, but its services are not confirmed yet"
    return "its node is healthy; run `journalctl -u raftd-reboot` on that host"


def is_in_use(turn: Turn, status: ClusterStatus) -> bool:
    """Return whether the turn's holder is still a member. The turn of a removed host is free."""
    return status.member(turn.node) is not None


def agreed_ms(status: ClusterStatus, own_ms: int) -> int:
    return clocks.agreed_ms(own_ms, (member.clock_ms for member in status.members))


def with_warning(connection: NodeConnection, status: ClusterStatus, own_ms: int) -> ClusterStatus:
    """Return the status, with a warning added to a member that has had the turn for too long."""
    try:
        turn = read(connection, stale=True)
    except Failure:
        return status
    now_ms = agreed_ms(status, own_ms)
    if turn is None or not reboots.is_overdue(turn, now_ms):
        return status
    age = formats.duration(now_ms - turn.since_ms)
    warning = f"has had the turn to reboot for {age}, which blocks other hosts"
    members = tuple(
        replace(member, warnings=(*member.warnings, warning))
        if member.name == turn.node
        else member
        for member in status.members
    )
    return replace(status, members=members)
