"""Reads and changes the turn to reboot, which raftd.workloads.reboots describes."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raftd.client.protocol import KV
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding
from raftd.ha.cluster.session import Session
from raftd.workloads import clocks, reboots
from raftd.workloads.keys import REBOOT
from raftd.workloads.reboots import Turn

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event, Member, Status

_KEY = encoding.wire(REBOOT.encode())
FREE_IT = f"run `raftctl kv delete {REBOOT}` to let other hosts reboot"


def read(session: Session, *, stale: bool = False) -> Turn | None:
    """Return the current turn, or None if no host has it. Raises Failure.

    Unless the read is `stale`, this node has then applied everything committed before the call."""
    asked = {"key": _KEY, "limit": 1, "stale": stale, "timeout_ms": session.timeout_ms}
    events: list[Event] = session.call(f"{KV}.History", asked)["events"]
    value = events[0].get("value") if events else None
    if value is None:
        return None
    try:
        return reboots.read(encoding.from_wire(value), events[0]["time_ms"], events[0]["revision"])
    except ValueError:
        message = f"the key {REBOOT} does not contain a valid reboot turn; {FREE_IT}"
        raise Failure(message, ExitCode.REFUSED) from None


def take(session: Session, before: Turn | None, turn: Turn, lease: int = 0) -> bool:
    """Take the turn. Return False if it has changed since it was `before`. Raises Failure."""
    put: dict[str, object] = {"put": _KEY, "value": encoding.wire(reboots.encode(turn))}
    if lease:
        put["lease"] = lease
    return _change(session, 0 if before is None else before.revision, put)


def keep_drained(session: Session, node: str) -> None:
    """Record that the node stays drained after its turn, if it has the turn. Raises Failure."""
    try:
        turn = read(session, stale=True)  # a drain does not need a quorum otherwise
    except Failure:
        return  # No host can finish a turn that is invalid.
    if turn is None or turn.node != node or turn.drained:
        return
    if not take(session, turn, turn._replace(drained=True)):
        message = f"the reboot of {node} has just finished, which may have undrained it"
        raise Failure(f"{message}: repeat the command", ExitCode.REFUSED)


def update(session: Session, turn: Turn, change: Callable[[Turn], Turn]) -> Turn | None:
    """Change a turn, keeping concurrent changes such as a drain. Return the changed turn, or None
    if the turn has ended. Raises Failure."""
    while True:
        latest = read(session)
        if latest is None or (latest.node, latest.boot) != (turn.node, turn.boot):
            return None
        changed = change(latest)
        if changed == latest or take(session, latest, changed):
            return changed


def release(session: Session, turn: Turn) -> None:
    """Release the turn, unless it has changed since it was read. Raises Failure."""
    _change(session, turn.revision, {"delete": _KEY})


def _change(session: Session, revision: int, operation: dict[str, object]) -> bool:
    asked = {
        "compare": [{"key": _KEY, "modified": revision}],
        "then": [operation],
        "timeout_ms": session.timeout_ms,
    }
    return session.call(f"{KV}.Txn", asked, changes=True)["succeeded"] is True


def member(status: Status, name: str) -> Member | None:
    return next((each for each in status["members"] if each["name"] == name), None)


def describe(turn: Turn, status: Status) -> str:
    """Describe which host has the turn, since when, and what it is waiting for."""
    since = formats.moment(turn.since_ms)
    if turn.boot == reboots.NO_BOOT:
        return f"{turn.node} has been restarting its node since {since}"
    return f"{turn.node} has had the turn to reboot since {since}: {_state(turn, status)}"


def _state(turn: Turn, status: Status) -> str:
    holder = member(status, turn.node)
    if holder is None:
        return "it is no longer a member, so the next host may reboot"
    if not holder["reachable"]:
        return "it does not respond"
    if problem := holder.get("problem"):
        return problem
    if turn.failed:
        return reboots.describe_failed(turn)
    if turn.services:
        return "its node is healthy, but its services are not confirmed yet"
    return "its node is healthy; run `journalctl -u raftd-reboot` on that host"


def is_in_use(turn: Turn, status: Status) -> bool:
    """Return whether the turn's holder is still a member. The turn of a removed host is free."""
    return member(status, turn.node) is not None


def agreed_ms(status: Status, own_ms: int) -> int:
    return clocks.agreed_ms(own_ms, (each.get("clock_ms") for each in status["members"]))


def warn(session: Session, answer: dict[str, Any], own_ms: int) -> dict[str, Any]:
    """Return the daemon's status, with a warning added if a host has had the turn for too long."""
    status: Status = answer  # type: ignore[assignment]
    try:
        turn = read(session, stale=True)
        holder = None if turn is None else member(status, turn.node)
    except Failure:
        return answer
    if turn is None or holder is None:
        return answer
    if reboots.is_overdue(turn, now_ms := agreed_ms(status, own_ms)):
        age = formats.duration(now_ms - turn.since_ms)
        holder["warnings"].append(f"has had the turn to reboot for {age}, which blocks other hosts")
    return answer
