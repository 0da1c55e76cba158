"""`raftctl status`: shows the health of the cluster and its members.

Monitoring systems run this command often, and it must take less than 100 ms. The modules that read
the store add 15 to 25 ms, so only the cases that need the store import them.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

import click
import msgspec

from raftctl.diagnosis import check
from raftctl.output import status_view
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls
from raftd.reports import ClusterStatus

if TYPE_CHECKING:
    from raftctl.diagnosis.drains import Drain

_EXAMPLES = """
raftctl status
raftctl status --check      one line, for Nagios, Icinga or Checkmk
raftctl status -o json | jq -r '.must_not_stop[]'
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--check",
    "checks",
    is_flag=True,
    help="Act as a monitoring plugin: print one line, and set the exit status.",
)
@pass_connection
def status(connection: CommandConnection, checks: bool) -> int:
    """Show the health of the cluster and its members.

    \b
    Can write     whether the cluster accepts writes, and if not, why
    Leader        the leader, its term, and when it was elected
    Tolerates     how many more voters can fail without losing the quorum
    Safe to stop  which nodes you can stop now without losing the quorum

    For each member, CONTACT is when it last responded, MATCH is the last log index known to match
    the leader's, BEHIND is its replication lag in entries, and LOG is the index range of its log.
    DISK is the size of its log, snapshots and state. A figure that is unknown is shown as "-".

    Tolerates and Safe to stop do not count a voter that is five seconds behind or needs a snapshot.

    Without a quorum, the command shows this node's view of the cluster. The exit status is 0 if the
    cluster accepts writes, and 4 if it does not.

    With --check, the exit status is that of a Nagios, Icinga or Checkmk plugin:

    \b
    0  ok        there are no findings (see `raftctl doctor`) other than
                 muted warnings; the line also lists drained nodes and
                 stopped services
    1  warning   the cluster accepts writes, but there is a problem with a
                 member, a service, a job, a reboot or a backup
    2  critical  the cluster does not accept writes (even briefly, during a
                 leader election), a service is not running on any host, or
                 the local node does not respond
    3  unknown   the local node cannot be queried, for example because
                 permission is denied, or it cannot read the state of
                 services and jobs
    """
    if checks:
        return _check(connection)
    now_ms = time.time_ns() // 1_000_000
    cluster = connection.do(node_calls.status())
    printer = connection.printer
    if connection.json:
        from raftd.ha.reboot import turns  # noqa: PLC0415 - it reads the store

        shown = msgspec.to_builtins(turns.with_warning(connection, cluster, now_ms))
        noted = {drain.node: drain.as_json() for drain in _drains(connection, cluster)}
        for member in shown["members"]:
            if member["name"] in noted:
                member["drain"] = noted[member["name"]]
        printer.json(shown)
    else:
        printer.lines(status_view.lines(cluster, printer.columns, printer.paint, now_ms))
        hints = [drain.in_words("was") for drain in _drains(connection, cluster)]
        if hints := hints + _failback_hints(connection, cluster):
            printer.lines(["", *map(clean, hints)])
    return ExitCode.OK if cluster.writable else ExitCode.NO_QUORUM


def _drains(connection: CommandConnection, cluster: ClusterStatus) -> list[Drain]:
    """Return the members' drains for which it is known who has requested them."""
    drained = [member.name for member in cluster.members if member.drained]
    if not cluster.writable or not drained:
        return []
    from raftctl.diagnosis import drains  # noqa: PLC0415 - it reads the store

    with suppress(Failure):
        return [drain for node in drained if (drain := drains.current(connection, node))]
    return []


def _failback_hints(connection: CommandConnection, cluster: ClusterStatus) -> list[str]:
    if not cluster.writable or not any(each.drained for each in cluster.members):
        return []
    from raftctl.diagnosis import failback  # noqa: PLC0415 - it reads the store

    return failback.all_hints(connection)


def _check(connection: CommandConnection) -> int:
    try:
        cluster = connection.do(node_calls.status())
        state, message = check.evaluate(cluster)
        if state is check.State.OK:
            # The line has no administrator's text, because monitoring systems interpret "|".
            rebooting = [each.node for each in _drains(connection, cluster) if each.note.for_reboot]
            message += "".join(f"; {node} is in a rolling reboot" for node in rebooting)
        if state is check.State.OK and (hints := _failback_hints(connection, cluster)):
            more = f" (and {len(hints) - 1} more: see raftctl status)" if hints[1:] else ""
            message += f"; {hints[0]}{more}"
    except Failure as failure:
        state, message = check.of_failure(failure)
    if connection.json:
        connection.printer.json({"state": state.name.lower(), "reason": message})
    else:
        connection.printer.lines([clean(f"RAFTD {state.name}: {message}")])
    return state
