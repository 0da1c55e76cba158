"""Restarts this host's node while no other node restarts or reboots.

A restart takes the same turn as a reboot, so the two exclude each other. Its turn has a lease,
because no timer releases the turn after an interrupted restart.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.client import calls
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import findings, lease_calls, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local.files import Files
from raftd.ha.reboot import comeback, turns
from raftd.ha.reboot.steps import problem, wait_until_none, why_unsafe_to_stop
from raftd.ha.reboot.this_host import Postponed, RebootHost
from raftd.reports import ClusterStatus
from raftd.workloads.finding_codes import Effect
from raftd.workloads.reboots import NO_BOOT, Turn

TURN_S = 300
"""If a node does not come back, no other node restarts or reboots for this long."""
RECOVERY_S = 60.0
"""The time that a restarted node has to catch up."""
ABSENCE_S = 5.0
"""A service on this host must tolerate the absence of its node for at least this long."""


def restart_node(connection: NodeConnection, host: RebootHost, unit: str) -> str:
    """Restart the systemd unit of the node, and return the node's name when the node works again.

    Raises Postponed if it is not this host's turn, and Failure."""
    if not host.try_lock():
        raise Postponed("another `raftctl restart` or `raftctl reboot` is running on this host")
    if host.is_stopping():
        raise Failure("refused: this host is shutting down", ExitCode.REFUSED)
    try:
        name, lease = _take_turn(connection, host)
    except Postponed:
        host.unlock()  # If this host has just rebooted, its timer needs the lock to end that turn.
        raise
    try:
        # Check again, because a slow node may have reported the result of an earlier examination.
        before = wait_until_none(connection, host, why_unsafe_to_stop)
        comeback.check(before, host, reboots=False)
        _check_services(connection)
    except BaseException:
        _release(connection, lease)
        raise
    connection.close()
    host.restart(unit)
    _wait_for_recovery(connection, host, unit, with_ports=_port_problem(before) is None)
    _release(connection, lease)
    return name


def _take_turn(connection: NodeConnection, host: RebootHost) -> tuple[str, int]:
    """Return the name of the node and the lease of its turn."""
    before = turns.read(connection)
    status = connection.do(node_calls.status())
    is_retry = before is not None and (before.node, before.boot) == (status.node, NO_BOOT)
    if before is not None and turns.is_in_use(before, status) and not is_retry:
        raise Postponed(turns.describe(before, status))
    # Otherwise, a rolling restart could close every etcd port.
    for finding in findings.with_effect(status, Effect.POSTPONES_OTHER_RESTARTS):
        if finding.subject != status.node:
            raise Postponed(findings.message(finding))
    comeback.check(status, host, reboots=False)
    name, now_ms = status.node, turns.agreed_ms(status, int(host.time() * 1000))
    lease = connection.do(calls.grant(TURN_S)).id
    # With `drained`, a `raftctl reboot` that finds this turn releases it without an undrain.
    turn = Turn(name, NO_BOOT, drained=True, since_ms=now_ms)
    if not turns.take(connection, before, turn, lease):
        _release(connection, lease)
        raise Postponed("another host took the turn first")
    return name, lease


def _release(connection: NodeConnection, lease: int) -> None:
    with suppress(Failure):  # the lease then expires
        connection.do(calls.revoke(lease))


def _check_services(connection: NodeConnection) -> None:
    """Raise Failure if a service that runs here would lose its lock during the restart.

    A direct lease is never at risk: the node extends it by the grace period before it stops."""
    for name in sorted(Files("").elected()):
        files = Files(name)
        saved_lease = files.load_lease()
        if saved_lease is None or not files.permits() or files.hold() is not None:
            continue
        is_short = saved_lease.margins.ttl_s - saved_lease.margins.term_s < ABSENCE_S
        if is_short and not _is_direct(connection, saved_lease.lease):
            message = f"refused: {name} runs on this host, and its ttl is too short for a restart"
            raise Failure(f"{message} of the node: run `raftctl drain` first", ExitCode.REFUSED)


def _is_direct(connection: NodeConnection, lease_id: int) -> bool:
    lease = connection.do(lease_calls.leases(stale=True)).get(lease_id)
    return lease is not None and bool(lease.direct)


def _port_problem(status: ClusterStatus) -> str | None:
    """Return why a port of this node lacks its address, or None."""
    for finding in findings.with_effect(status, Effect.PROLONGS_RESTART):
        if finding.subject == status.node:
            return findings.message(finding)
    return None


def _wait_for_recovery(
    connection: NodeConnection, host: RebootHost, unit: str, *, with_ports: bool
) -> None:
    end = host.monotonic() + RECOVERY_S
    while True:
        try:
            turns.read(connection)  # only a node that has caught up can serve this read
            wait_until_none(connection, host, problem)
            if with_ports:
                wait_until_none(connection, host, _port_problem)
        except Failure as failure:
            if host.monotonic() >= end:
                why = str(failure).removeprefix("refused: ")
                raise Failure(f"{unit} was restarted, but is not healthy: {why}") from None
            connection.close()
            host.sleep(1.0)
        else:
            return
