"""The steps of a rolling reboot: take the turn, reboot, and release the turn after the reboot.

A step can be interrupted at any point. The next step reads the turn, checks whether the host has
rebooted since it took the turn, and continues from there.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto

from raftd.client import calls
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import findings, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.reboot import comeback, host_services, turns, work
from raftd.ha.reboot.this_host import CHECKS, Postponed, RebootHost
from raftd.reports import ClusterStatus
from raftd.workloads.finding_codes import Effect
from raftd.workloads.keys import BLOCKED_REBOOTS
from raftd.workloads.reboots import NO_BOOT, Turn, is_overdue

_PAUSE_S = 1.0
_LOCAL_DATA = "service-local-data"
_NO_FAILOVER = {_LOCAL_DATA, "service-no-standby"}


class OnLocalData(Enum):
    """What to do if the reboot would interrupt a service that cannot leave this host."""

    REFUSE = auto()
    REPORT = auto()
    """Postpone the reboot, and cause a finding, because nobody reads the output."""
    ACCEPT = auto()


class Steps:
    def __init__(
        self,
        connection: NodeConnection,
        host: RebootHost,
        drain: Callable[[], object],
        undrain: Callable[[], object],
        say: Callable[[str, str], None],
        on_local_data: OnLocalData = OnLocalData.REFUSE,
    ) -> None:
        """`say` reports progress. It takes an event name for programs and a message for people."""
        self._on_local_data = on_local_data
        self._connection = connection
        self._host = host
        self._drain = drain
        self._undrain = undrain
        self._say = say

    def next(self, why_not: Callable[[], str | None]) -> None:
        """Perform the next step that is due on this host. Raises Postponed, Failure.

        `why_not` returns why this host should not reboot now, or None."""
        self._lock()
        turn = turns.read(self._connection)
        status = self._status()
        name = status.node
        if turn is not None and turn.node == name and turn.boot != self._host.boot_id():
            self._finish(turn)
            turn = None
        ours, theirs = _ours_and_theirs(turn, status)
        if ours is not None and self._host.is_stopping():
            raise Postponed("this host is already rebooting")
        # An overdue turn is reported even by a host that does not need to reboot.
        if theirs is not None and is_overdue(theirs, self._now_ms(status)):
            check = "first check that the next host would not fail in the same way"
            message = f"{turns.describe(theirs, status)}; {turns.FREE_IT}, but {check}"
            raise Failure(message, ExitCode.REFUSED)
        if (reason := why_not()) is not None:
            if ours is not None:  # the step that took it was interrupted
                self._release(ours)
            self._say("nothing", reason)
            return
        if theirs is not None:
            raise Postponed(turns.describe(theirs, status))
        if ours is None:
            ours = self._take(turn, name)
        try:
            self._reboot(ours)
        except Postponed:
            self._host.allow_installing()
            raise

    def resume(self) -> None:
        """Release this host's turn after its reboot, even if its services or health checks fail.

        Raises Postponed, Failure."""
        ours, theirs = _ours_and_theirs(turns.read(self._connection), self._status())
        if theirs is not None:
            refuse(f"refused: run this command on {theirs.node}, which has the turn to reboot")
        if ours is None:
            self._say("continues", "no reboot is in progress")
            return
        if ours.boot in {self._host.boot_id(), NO_BOOT}:
            refuse(f"refused: {ours.node} has the turn, but has not rebooted since it took it")
        self._lock()  # only now, because a command that waits for the turn keeps the lock
        wait_until_none(self._connection, self._host, problem)
        self._release(ours)
        self._say("continues", f"{ours.node} has released its turn: the next host may reboot")

    def _lock(self) -> None:
        if not self._host.try_lock():
            raise Postponed("another `raftctl reboot` is running on this host")

    def _finish(self, turn: Turn) -> None:
        """Check this host's health after its reboot, and release the turn.

        The node has already caught up, because it was able to read the turn."""
        wait_until_none(self._connection, self._host, problem)
        host_services.wait(self._connection, self._host, turn)
        if (failure := self._host.failing_check()) is not None:
            message = f"{failure}: no other host may reboot until all checks in {CHECKS} pass"
            raise Failure(message, ExitCode.FAILED)
        self._release(turn)
        self._say("rebooted", f"{turn.node} has rebooted and is healthy: the next host may reboot")

    def _take(self, before: Turn | None, name: str) -> Turn:
        """Take the turn if this host can reboot, and return the stored turn.

        `before` is the turn that the key contained when it was read, if any."""
        comeback.check(self._status(), self._host, reboots=True)
        status = wait_until_none(self._connection, self._host, why_unsafe_to_stop)
        findings.refuse_if_blocked(status, Effect.REFUSES_SWITCHOVER)
        self._check_idle(name)
        own = status.member(name)
        drained = own is not None and bool(own.drained)
        wanted = Turn(name, self._host.boot_id(), drained, self._now_ms(status))
        turns.take(self._connection, before, wanted)
        turn = turns.read(self._connection)
        if turn is None or turn.node != name:
            self._host.allow_installing()
            raise Postponed("another host took the turn first")
        return turn

    def _reboot(self, turn: Turn) -> None:
        """Drain the node and reboot the host. After an error, release the turn, unless the host
        may be shutting down."""
        may_be_stopping = False
        try:
            # A member may have failed since the check that preceded taking the turn.
            wait_until_none(self._connection, self._host, why_unsafe_to_stop)
            self._check_idle(turn.node)
            self._drain()
            self._check_idle(turn.node)  # a job may have begun, or a standby failed
            host_services.record(self._connection, self._host, turn)
            self._say("reboots", f"rebooting {turn.node}")
            may_be_stopping = True
            self._host.reboot()
        except BaseException:
            with suppress(Postponed):
                may_be_stopping = self._host.is_stopping()
            if not may_be_stopping:
                with suppress(Failure):  # the next step then releases the turn
                    self._release(turn)
            raise

    def _check_idle(self, name: str) -> None:
        """Raise Postponed if a reboot would interrupt work. Otherwise, keep dpkg from starting."""
        reason = next(work.unfinished(self._connection, self._host, name), None)
        if not reason:
            reason = self._why_blocked(name)
        if reason:
            raise Postponed(reason)
        if not self._host.block_installing():
            raise Postponed("apt or dpkg is changing packages on this host")

    def _why_blocked(self, name: str) -> str | None:
        """Return the finding that blocks a reboot, as a message, or None.

        The findings come from this node's state, so call this after a linearizable read."""
        status = self._status()
        blocking = [finding for finding in status.findings if finding.blocks_reboot]
        pinned = [finding.subject for finding in blocking if finding.code == _LOCAL_DATA]
        if pinned and self._on_local_data is not OnLocalData.ACCEPT:
            return self._block_for_data(name, pinned)
        for finding in blocking:
            is_accepted = finding.subject in pinned and finding.code in _NO_FAILOVER
            if not is_accepted:
                return f"{findings.message(finding)}; run `raftctl doctor` for a suggested fix"
        return None

    def _block_for_data(self, name: str, units: list[str]) -> str:
        """Refuse the reboot, or report the reason and return it. Waiting would not end it."""
        reason = (
            f"the reboot would interrupt {' and '.join(units)}, whose data is on a local disk of"
            " this host: run `raftctl reboot --accept-outage` when that outage is acceptable"
        )
        if self._on_local_data is OnLocalData.REFUSE:
            raise Failure(f"refused: {reason}", ExitCode.REFUSED)
        boot = self._host.boot_id().replace("-", "")
        self._connection.do(calls.put(f"{BLOCKED_REBOOTS}{name}", boot, None))
        return reason

    def _release(self, turn: Turn) -> None:
        # An administrator may have drained the host since `turn` was read.
        latest = turns.read(self._connection, stale=True)
        if latest is not None and (latest.node, latest.boot) == (turn.node, turn.boot):
            turn = latest
        if not turn.drained:
            self._undrain()
        turns.release(self._connection, turn)

    def _status(self) -> ClusterStatus:
        return self._connection.do(node_calls.status())

    def _now_ms(self, status: ClusterStatus) -> int:
        return turns.agreed_ms(status, int(self._host.time() * 1000))


def _ours_and_theirs(turn: Turn | None, status: ClusterStatus) -> tuple[Turn | None, Turn | None]:
    """Return the turn as the first item if this host has it, or as the second if another member
    has it. Both items are None if the turn is free."""
    if turn is not None and turn.node == status.node:
        return turn, None
    if turn is not None and turns.is_in_use(turn, status):
        return None, turn
    return None, None


def wait_until_none(
    connection: NodeConnection, host: RebootHost, find: Callable[[ClusterStatus], str | None]
) -> ClusterStatus:
    """Poll until `find` reports no problem, and return that status. Raises Failure on timeout."""
    end = host.monotonic() + connection.seconds
    while True:
        status = connection.do(node_calls.status())
        if (reason := find(status)) is None:
            return status
        if host.monotonic() >= end:
            raise Failure(f"refused: {reason}", ExitCode.REFUSED)
        host.sleep(_PAUSE_S)


def problem(status: ClusterStatus) -> str | None:
    """Return why this node is not healthy yet, or None."""
    own = status.member(status.node)
    if own is None:
        return f"{status.node} is not a member"
    if own.problem:
        return f"{own.name}: {own.problem}"
    if not status.writable:
        return f"the cluster cannot write: {status.reason}"
    if own.why_not_spare:  # the next host could not stop yet
        return f"{own.name} {own.why_not_spare}"
    return None


def why_unsafe_to_stop(status: ClusterStatus, node: str | None = None) -> str | None:
    """Return why it is unsafe to stop the node, by default the local one, or None."""
    node = node or status.node
    if not status.writable:
        return f"the cluster cannot write: {status.reason}"
    if node not in status.must_not_stop:
        return None
    for each in status.findings:
        would_not_start = each.code == "next-start-fails" and each.subject == node
        if each.code == "data-deleted" or (would_not_start and status.failures_tolerated):
            return findings.message(each)
    voters = [member for member in status.members if member.voter]
    silent = [voter.name for voter in voters if not voter.reachable]
    reasons = [f"no response from {', '.join(silent)}"] if silent else []
    for voter in voters:
        reason = voter.why_not_spare
        if reason and voter.reachable:
            reasons.append(f"{voter.name} {reason}")
    for finding in status.findings:
        if finding.code == "no-tolerance" and not reasons:  # a link between two voters is down
            return findings.message(finding)
    why = "; ".join(reasons) or f"a quorum is {status.quorum} of {status.voters} voters"
    return f"the cluster cannot write without {node}: {why}"
