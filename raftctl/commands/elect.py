"""`raftctl elect`: what the service raftd-elect@UNIT runs."""

from __future__ import annotations

import os

import click

from raftctl import discovery
from raftctl.elect import settings
from raftctl.elect.admission import judge, unsaved_sets
from raftctl.elect.agent import Agent
from raftctl.elect.election import Election
from raftctl.elect.files import Files
from raftctl.elect.host import Host, ask
from raftctl.elect.queue import Queue
from raftctl.elect.unit import elected_name, service_for
from raftctl.elect.unit_set import Graph, mount_users
from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
from raftctl.options import Command, pass_session
from raftctl.session import Session


@click.command(cls=Command, examples="systemctl enable --now raftd-elect@nginx")
@click.argument("unit")
@click.option("--stop", "stops", is_flag=True, help="Stop what a killed raftctl has left behind.")
@click.option("--prepare", is_flag=True, help="Only check the set, and save it for the next boot.")
@pass_session
def elect(session: Session, unit: str, stops: bool, prepare: bool) -> None:
    """Run the service or target UNIT while no other host does.

    Only the service raftd-elect@UNIT and the package call this. Enable that service on each host
    that may run UNIT, and disable UNIT itself. `raftctl units` shows which host runs it. Times and
    a health check can be set in /etc/raftd/units/UNIT.toml.
    """
    name = elected_name(unit)
    if os.geteuid() != 0:
        raise Failure("only root can start and stop units", ExitCode.NOT_PERMITTED)
    if prepare or "RUNTIME_DIRECTORY" not in os.environ:
        _check_set(name, saves=prepare)
        if prepare:
            return
        sentence = f"systemd must run this: `systemctl enable --now {service_for(name)}`"
        raise Failure(sentence, ExitCode.USAGE)
    # If the file is invalid, a holder goes on with the times and the fence of its lease.
    memory, problem = Files(name).recall(), None
    chosen = settings.Settings() if memory is None else settings.Settings(memory.margins)
    try:
        chosen = settings.load(name)
        _check_nodes(session)
    except Failure as failure:  # the set may run here, and must be looked after first
        problem = failure
    queue = Queue(name, session.node, session.socket)
    election = Election(Agent(chosen, queue, Host(), Files(name)))
    if stops:
        election.finish()
    else:
        election.run(problem)
    queue.close()


def _check_set(name: str, *, saves: bool) -> None:
    """Raises Failure if an agent would refuse it."""
    files = Files(name)
    graph, saved = Graph(ask, files.hints()), files.other_sets()
    verdict = judge(graph, name, {**saved, **unsaved_sets(graph, files)})
    if saves and not files.is_registered():
        try:
            files.save(verdict.members, saved)
            files.save_users(mount_users(graph, verdict.members))
        except OSError as error:
            raise Failure(f"cannot save the set of {name}: {error}") from None
    if verdict.refusal is not None:
        raise verdict.refusal
    settings.load(name)


def _check_nodes(session: Session) -> None:
    """Raises Failure if several nodes run here, and none was chosen. There may be none yet."""
    try:
        discovery.find(session.node, session.socket)
    except Failure as failure:
        if failure.code == ExitCode.USAGE:
            raise
