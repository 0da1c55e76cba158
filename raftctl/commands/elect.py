"""`raftctl elect`: the entry point of the agent, raftd-elect@UNIT."""

from __future__ import annotations

import os

import click

from raftctl.elect import settings
from raftctl.elect.admission import judge, unsaved_sets
from raftctl.elect.files import Files
from raftctl.elect.host import ask
from raftctl.elect.main import run_agent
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
    a health check can be set in /etc/raftd/units/UNIT.toml. `systemctl reload raftd-elect@UNIT`
    applies a changed file or a new version of raftd, and UNIT keeps running.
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
    run_agent(name, session.node, session.socket, only_stops=stops)


def _check_set(name: str, *, saves: bool) -> None:
    """Validate the set and its settings. Raises Failure if an agent would reject them."""
    files = Files(name)
    graph, saved = Graph(ask, files.hints()), files.other_sets()
    verdict = judge(graph, name, {**saved, **unsaved_sets(graph, files)}).tolerated(files)
    if saves and not files.is_registered():
        try:
            files.save(verdict.members, saved)
            files.save_users(mount_users(graph, verdict.members))
        except OSError as error:
            raise Failure(f"cannot save the set of {name}: {error}") from None
    if verdict.refusal is not None:
        raise verdict.refusal
    settings.load(name)
