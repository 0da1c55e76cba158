"""`raftctl units prefer`: sets the preferred hosts of a service, and automatic failback.

raftd.workloads.preferences ranks the hosts.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import click

from raftctl.diagnosis import failback
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftctl.parsing.completion import complete_members, complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Put
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import duration
from raftd.ha.cluster import conditional, node_calls, survey
from raftd.ha.cluster.survey import Survey
from raftd.ha.systemd import services
from raftd.workloads import preferences
from raftd.workloads.keys import PREFERENCES
from raftd.workloads.preferences import Preference
from raftd.workloads.services import agent_of

_EXAMPLES = """
raftctl units prefer nginx node1 node2
raftctl units prefer nginx node1 node2 --return-after 5m
raftctl units prefer nginx --none
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("unit", shell_complete=complete_units)
@click.argument("nodes", metavar="[NODE]...", nargs=-1, shell_complete=complete_members)
@click.option(
    "--return-after",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Fail back automatically when a more preferred host has been eligible for this long.",
)
@click.option("--none", is_flag=True, help="Remove the preference.")
@pass_connection
def prefer(
    connection: CommandConnection,
    unit: str,
    nodes: tuple[str, ...],
    return_after: int | None,
    none: bool,
) -> None:
    """Set the preferred hosts of UNIT, and configure failback.

    List the nodes in order of preference, highest first. The order applies at the next start or
    failover. Unlisted hosts rank after the listed ones, as do drained hosts and hosts on which UNIT
    has failed.

    A running service fails back to a preferred host only with --return-after, and never in
    maintenance mode, during a reboot, or to a drained host. `raftctl units move` suspends failback
    until you run this command again.
    """
    name = survey.unit_named(connection, unit)
    if none and (nodes or return_after):
        raise click.UsageError("--none cannot be combined with NODE or --return-after.")
    if not none and not nodes:
        raise click.UsageError("Specify the nodes in order of preference, or --none.")
    for node in nodes:
        if nodes.count(node) > 1:
            raise click.UsageError(f"Specify each node only once: {node!r} is repeated.")

    cluster = Survey(connection)
    previous = cluster.preference(name)
    wanted = Preference(nodes, (return_after or 0) * 1000)
    # A stored preference can be removed even if its unit no longer exists.
    removes_preference = none and previous != Preference()
    if not removes_preference:
        _check(connection, cluster, name, nodes)
    key = f"{PREFERENCES}{name}"
    if none:
        connection.do(calls.delete(key, prefix=False))
    else:
        connection.do(calls.put(key, preferences.encode(wanted), None))

    if connection.json:
        has_changed = wanted != previous
        connection.printer.json(
            {"unit": name, "preference": as_json(wanted), "changed": has_changed}
        )
        return
    lines = [f"{name} prefers {in_words(wanted)}"]
    with_agent = {candidate.node for candidate in cluster.units.get(name, ())}
    without_agent = [node for node in nodes if node not in with_agent]
    if without_agent:
        lines.append(f"{agent_of(name)} is not currently running on {', '.join(without_agent)}")
    if cluster.drained:
        with suppress(Failure):  # the preference has been saved
            lines += failback.hints(name, Survey(connection))
    connection.printer.lines(map(text.clean, lines))


def _check(
    connection: CommandConnection, cluster: Survey, name: str, nodes: tuple[str, ...]
) -> None:
    """Raise Failure if the service or one of the nodes is unknown.

    A unit that is installed on this host is accepted before it is elected, so that the preference
    applies to its first start.
    """
    if name not in cluster.units and services.state(name, "LoadState") != "loaded":
        message = f"no host runs {name}, and it is not installed on this host: see `raftctl units`"
        raise Failure(message, ExitCode.NOT_FOUND)
    members = {member.name for member in connection.do(node_calls.status()).members}
    for node in nodes:
        if node not in members:
            message = f'member "{node}" does not exist: run `raftctl members` to list the members'
            raise Failure(message, ExitCode.NOT_FOUND)


def suspend_return(connection: CommandConnection, name: str, preference: Preference) -> None:
    """Suspend failback, unless the preference was changed concurrently. Raises Failure."""
    key = f"{PREFERENCES}{name}"
    put = Put(key, preferences.encode(preference._replace(suspended=True)))
    conditional.write_if_value(connection, preferences.encode(preference), put)


def in_words(preference: Preference) -> str:
    words = ", then ".join(preference.nodes) or "no host"
    if preference.returns:
        return f"{words}; it fails back after {duration(preference.return_after_ms)}"
    return f"{words}; failback is suspended" if preference.suspended else words


def command_for(name: str, preference: Preference) -> str:
    """Return the command that sets this preference again."""
    after = ttl.text(max(1, preference.return_after_ms // 1000))
    return f"raftctl units prefer {name} {' '.join(preference.nodes)} --return-after {after}"


def as_json(preference: Preference) -> dict[str, Any] | None:
    if not preference.nodes:
        return None
    return preference._asdict() | {"return_after_ms": preference.return_after_ms or None}
