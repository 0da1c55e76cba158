"""`raftctl elect`: the entry point of the agent, raftd-elect@UNIT."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, suppress

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.agent import valid_settings
from raftd.ha.agent.main import run_agent
from raftd.ha.agent.queue import Queue
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import records, survey
from raftd.ha.local import settings
from raftd.ha.local.admission import validate_set
from raftd.ha.local.files import Files
from raftd.ha.provision.safety import Safety
from raftd.ha.systemd.storage import find_storage
from raftd.ha.systemd.unit import elected_name, query, service_for
from raftd.ha.systemd.unit_set import Graph, SetUnit, mount_users
from raftd.workloads import vetoes
from raftd.workloads.agents import FENCE_ON
from raftd.workloads.fact_codes import Code
from raftd.workloads.set_records import CONTAINERS, SetRecord

_NODE_S = 1.0


@click.command(cls=Command, examples="systemctl enable --now raftd-elect@nginx")
@click.argument("unit")
@click.option(
    "--stop", "stops", is_flag=True, help="Stop the units that a killed agent left running."
)
@click.option(
    "--prepare", is_flag=True, help="Only validate the set and save it for the next boot."
)
@click.option("--validate", is_flag=True, help="Only validate the settings file, before a reload.")
@pass_connection
def elect(
    connection: CommandConnection, unit: str, stops: bool, prepare: bool, validate: bool
) -> None:
    """Run the failover agent for a service (used by systemd).

    The agent runs the service or target UNIT on one host at a time, and starts it on a standby if
    that host fails. Do not run this command directly; only raftd-elect@UNIT and the package do.
    Instead, run `raftctl units add UNIT` on each host that may run it. `raftctl units` shows where
    UNIT runs.

    Configure timeouts and a health check in /etc/raftd/units/UNIT.toml. To apply a changed file or
    a new version of raftd without stopping UNIT, run `systemctl reload raftd-elect@UNIT`.
    """
    name = elected_name(unit)
    if os.geteuid() != 0:
        raise Failure("only root can start and stop units", ExitCode.NOT_PERMITTED)
    if validate:
        with closing(Queue(name, connection.node, connection.socket)) as queue:
            valid_settings.validate(queue, Files(name), _NODE_S)
        return
    if prepare or "RUNTIME_DIRECTORY" not in os.environ:
        graph, members = _check_set(name, saves=prepare)
        if prepare:
            connection.printer.lines(map(clean, _lost_failover(connection, name, graph, members)))
            return
        message = (
            f"only systemd can start the agent: run `systemctl enable --now {service_for(name)}`"
        )
        raise Failure(message, ExitCode.USAGE)
    run_agent(name, connection.node, connection.socket, only_stops=stops)


def _check_set(name: str, *, saves: bool) -> tuple[Graph, list[SetUnit]]:
    """Return the set. Raises Failure if an agent would reject the set or its settings."""
    files = Files(name)
    graph = Graph(query, files.hints())
    others = files.other_sets()
    verdict = validate_set(graph, name, others)
    verdict = verdict.tolerated(is_enabled=files.is_enabled())
    if saves:
        try:
            if not files.is_registered():
                files.save(verdict.members, others)
                files.save_users(mount_users(graph, verdict.members))
            # A set that 0.6.0 or earlier has saved has no storage helpers yet.
            files.save_storage(find_storage(graph, files.members(), others, files.storage_units()))
        except OSError as error:
            raise Failure(f"cannot save the set of {name}: {error}") from None
    if verdict.refusal is not None:
        raise verdict.refusal
    settings.load(name)
    return graph, verdict.members


def _lost_failover(
    connection: CommandConnection, name: str, graph: Graph, members: list[SetUnit]
) -> Iterator[str]:
    """Explain why the set does not fail over automatically, for the output of an installation."""
    safety = Safety(name, members, settings.load(name), graph)
    record = SetRecord(name)
    node = "its host"
    data = [*safety.inspect(), *safety.setup.local_data]
    hazards = set(safety.setup.hazards)
    with suppress(Failure):  # The node may be stopped.
        record = records.read(connection, name, stale=True)
        for holder in survey.units(connection, stale=True).get(name, [])[:1]:
            node = holder.node
            report = survey.reports(connection, {name: [holder]})[name, node]
            data += report.local_data
            if report.fence != FENCE_ON:
                is_unprotected = report.texts(Code.UNPROTECTED)
                hazards.update(report.foreign_disks, [CONTAINERS] if is_unprotected else [])
    if pinned := safety.pinned_data(record, data):
        yield f"{name}: {vetoes.no_failover(record, pinned, node)}"
    elif unaccepted := record.needs.unaccepted(sorted(hazards)):
        yield f"{name}: {vetoes.manual_failover(record, unaccepted)}"
