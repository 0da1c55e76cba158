"""`raftctl units reset-failed`: makes hosts on which a set has failed eligible again."""

from __future__ import annotations

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_members, complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Put
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, survey
from raftd.ha.cluster.keys import below
from raftd.workloads.keys import flaps_of, place_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_EXAMPLES = """
raftctl units reset-failed nginx          on all hosts
raftctl units reset-failed nginx node2    only on node2
"""


@click.command("reset-failed", cls=Command, examples=_EXAMPLES)
@click.argument("unit", shell_complete=complete_units)
@click.argument("member", metavar="[NODE]", required=False, shell_complete=complete_members)
@pass_connection
def reset_failed(connection: CommandConnection, unit: str, member: str | None) -> None:
    """Make standbys on which UNIT has failed eligible again.

    Run this after you have repaired a broken standby. The command itself neither starts nor stops
    UNIT. It does not affect a standby that reports "cannot start" or a failing check, because
    such a standby recovers automatically. It is not an error if no standby has failed.

    The command also forgets the recent moves that UNIT's health check has caused. That ends the
    back-off and the finding of a service that was flapping.
    """
    name = survey.unit_named(connection, unit)
    queue = survey.queue_of(name, survey.units(connection))
    chosen = [each for each in queue if member in {None, each.node}]
    if not chosen:
        message = f"{member} has no agent for {name}: `raftctl units show {name}` lists the hosts"
        raise Failure(message, ExitCode.NOT_FOUND)
    failed = [each for each in chosen if each.status in {QueueStatus.BROKEN, QueueStatus.FAILED}]
    nodes = [each.node for each in failed if _reset(connection, name, each)]
    nodes += sorted(_forget_flaps(connection, name, member).difference(nodes))
    if connection.json:
        connection.printer.json({"unit": name, "reset": nodes})
    else:
        lines = [f"{node} is eligible for {name} again" for node in nodes]
        connection.printer.lines(map(text.clean, lines or [f"no failure of {name} was reset"]))


def _forget_flaps(connection: CommandConnection, unit: str, member: str | None) -> set[str]:
    """Delete the records of moves away from `member` or from all nodes, and return the nodes."""
    prefix = flaps_of(unit)
    found = {key: node for key, node in below(connection, prefix).items() if member in {None, node}}
    for key in found:
        connection.do(calls.delete(prefix + key, prefix=False))
    return set(found.values())


def _reset(connection: CommandConnection, unit: str, host: Candidate) -> bool:
    """Overwrite the host's queue entry, and return whether it was still unchanged.

    The host's agent treats the new value as an instruction to reset its failures."""
    put = Put(place_of(unit, host.lease), QueueStatus.WAITS, lease=host.lease)
    return conditional.write_if_value(connection, host.state, put)
