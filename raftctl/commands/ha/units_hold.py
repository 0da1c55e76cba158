"""`raftctl units hold` and `raftctl units resume`: enter and leave maintenance mode.

raftd/ha/agent/maintenance_mode.py describes the protocol.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

import click

from raftctl.diagnosis.contact import Contact
from raftctl.output.command_session import CommandSession
from raftctl.parsing.completion import complete_units
from raftctl.parsing.options import Command, pass_session
from raftd.client import calls
from raftd.client.values import Delete, Put
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, records, survey
from raftd.ha.cluster.keys import below
from raftd.ha.systemd.unit import service_for
from raftd.workloads import agents, services
from raftd.workloads.keys import AGENTS, HOLDS, RESUMES, place_of
from raftd.workloads.services import ASKED, RESUMING, SAVED, Hold
from raftd.workloads.set_records import SetRecord
from raftd.workloads.status import QueueStatus

CONFIRM_S = 10.0
"""How long to wait for the holder's confirmation, unless --timeout is given."""
_TTL_S = 60
"""The TTL of a request's lease, so that the request expires if this command is killed."""
_FORCED_TTL_S = 7 * 86_400
"""A forced resume after a restore also applies to standbys that join within this time."""


@click.command(cls=Command, examples="raftctl units hold postgresql")
@click.argument("unit", shell_complete=complete_units)
@pass_session
def hold(session: CommandSession, unit: str) -> None:
    """Put UNIT into maintenance mode, which disables failover.

    Until you run `raftctl units resume`, raftd does not start, stop or move UNIT. No other host
    starts UNIT, even if raftd or the whole host is down. You can stop and start UNIT on its current
    host with systemctl. `raftctl units` shows the service as held.
    """
    name = survey.unit_named(session, unit)
    asked = _read(session, name) or _ask(session, name)
    try:
        found = _wait(session, name, lambda now: now.step in {SAVED, RESUMING})
    finally:
        is_withdrawn = asked.step == ASKED and _replace(session, name, asked, None)
    if found is None or is_withdrawn:
        if reason := Contact(session).why_unconfirmed(asked.node):
            refuse(f"{name} is not held, because {reason}: run `raftctl doctor` for advice")
        message = (
            f"{name} is not held, because {asked.node} did not confirm the request: see"
            f" `journalctl -u {service_for(name)}` there"
        )
        raise Failure(message, ExitCode.REFUSED)
    if found.step == RESUMING:
        message = f"{name} is being resumed: try again when {found.node} has confirmed that"
        raise Failure(message, ExitCode.REFUSED)
    if found.step != SAVED:
        message = f"{found.node} has not yet saved the hold of {name}: run this command again"
        raise Failure(message, ExitCode.OUTCOME_UNKNOWN)
    _print(session, name, found.node, f"{name} is held on {found.node}", held=True)


@click.command(cls=Command, examples="raftctl units resume postgresql")
@click.argument("unit", shell_complete=complete_units)
@click.option(
    "--force",
    is_flag=True,
    help="Do not wait for confirmation from a failed host. Power that host off first.",
)
@pass_session
def resume(session: CommandSession, unit: str, force: bool) -> None:
    """End maintenance mode for UNIT, and re-enable failover.

    The change takes effect when the host that holds UNIT confirms it. If UNIT is stopped on that
    host, it is started.

    With --force, another host can start UNIT immediately. If the original host is still running
    UNIT, it then runs on two hosts (split-brain).
    """
    name = survey.unit_named(session, unit)
    found = _read(session, name)
    node = found.node if found else _awaited_holder(session, name, force=force)
    if not node:
        _print(session, name, _holder(session, name), f"{name} is not held", held=False)
        return
    if found is None:
        lease = session.do(calls.grant(_FORCED_TTL_S)).id
        session.do(calls.put(f"{RESUMES}{name}", node, lease))
    message = f"{name} is no longer held"
    while found is not None and not _begin_resuming(session, name, found):
        found = _read(session, name)
    if found is not None and force:
        session.do(calls.revoke(found.lease))
        _clear_held_status(session, name)
        if Contact(session).why_unconfirmed(node):  # Otherwise, its agent confirms the stop.
            records.change(session, name, partial(_released_by, node))
    if force:
        message += f". Make sure that {node} is powered off: it may still be running {name}"
    elif found is not None and not _ends(session, name, found.lease):
        message = (
            f"{name} stays held until {node} confirms, which requires raftd and {service_for(name)}"
            f" to be running there, and a working connection to the leader. If {node} has failed,"
            f" power it off first, and then run `raftctl units resume --force {name}`"
        )
        raise Failure(message, ExitCode.OUTCOME_UNKNOWN)
    _print(session, name, node, message, held=False)


def _released_by(node: str, record: SetRecord) -> SetRecord:
    is_claimed = record.claim.node == node and not record.is_claim_unknown
    return record.released() if is_claimed else record


def _clear_held_status(session: CommandSession, name: str) -> None:
    """Replace the status of a dead agent, which would show the hold until its lease expires."""
    for each in survey.locks(session).get(name, ()):
        if each.status in {QueueStatus.HELD, QueueStatus.HELD_STOPPED}:
            put = Put(place_of(name, each.lease), QueueStatus.WAITS, lease=each.lease)
            conditional.write_if_value(session, each.state, put)


def _holder(session: CommandSession, name: str) -> str:
    return survey.queue_of(name, survey.units(session))[0].node


def _awaited_holder(session: CommandSession, name: str, *, force: bool) -> str:
    """Return the node with a hold from before a restore. Without `force`, raise Failure for it."""
    for report in map(agents.decode, below(session, f"{AGENTS}{name}/").values()):
        if report.awaited_holder:
            if not force:
                refuse(f"{name} may still be running, because {'; '.join(report.obstacles[:1])}")
            return report.awaited_holder
    return ""


def _ask(session: CommandSession, name: str) -> Hold:
    _awaited_holder(session, name, force=False)
    holder = survey.queue_of(name, survey.units(session))[0]
    node = holder.node
    if holder.is_vetoed and records.read(session, name).is_contested_for(node):
        # Maintenance mode would open the guard on a host that must not start the set.
        refuse(f"{name} cannot be held on {node}, where it {holder.state}")
    asked = Hold(node, ASKED, session.do(calls.grant(_TTL_S)).id, int(time.time() * 1000))
    if _replace(session, name, None, asked):
        return asked
    return _read(session, name) or asked  # another administrator was faster


def _begin_resuming(session: CommandSession, name: str, found: Hold) -> bool:
    if found.step == ASKED:
        return _replace(session, name, found, None)
    return _replace(session, name, found, found._replace(step=RESUMING))


def _ends(session: CommandSession, name: str, lease: int) -> bool:
    last = _wait(session, name, lambda now: now.lease != lease)
    return last is None or last.lease != lease


def _read(session: CommandSession, name: str) -> Hold | None:
    if (value := below(session, HOLDS).get(name)) is None:
        return None
    found = services.decode(Hold(), value)
    if services.encode(found) != value:
        raise Failure(f"the key {HOLDS}{name} was not written by this version of raftctl")
    return found


def _replace(session: CommandSession, name: str, old: Hold | None, new: Hold | None) -> bool:
    key = f"{HOLDS}{name}"
    old_value = None if old is None else services.encode(old)
    change = Delete(key) if new is None else Put(key, services.encode(new), lease=new.lease)
    return conditional.write_if_value(session, old_value, change)


def _wait(session: CommandSession, name: str, is_done: Callable[[Hold], bool]) -> Hold | None:
    """Poll the hold until `is_done`, its deletion or the timeout, and return its last value."""
    end = time.monotonic() + (session.timeout or CONFIRM_S)
    while (found := _read(session, name)) and not is_done(found) and time.monotonic() < end:
        time.sleep(survey.POLL_S)
    return found


def _print(session: CommandSession, name: str, node: str, message: str, *, held: bool) -> None:
    if session.json:
        session.printer.json({"unit": name, "node": node, "held": held})
    else:
        session.printer.lines([text.clean(message)])
