"""`raftctl units hold` and `raftctl units resume`: enter and leave maintenance mode.

raftd/ha/agent/maintenance_mode.py describes the protocol.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

import click

from raftctl.diagnosis.contact import Contact
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Delete, Put
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, records, survey
from raftd.ha.cluster.keys import below
from raftd.ha.systemd.unit import service_for
from raftd.workloads import agents, services
from raftd.workloads.keys import AGENTS, HOLDS, RESUMES, STOPS, place_of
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
@pass_connection
def hold(connection: CommandConnection, unit: str) -> None:
    """Put UNIT into maintenance mode, which disables failover.

    Until you run `raftctl units resume`, raftd does not start, stop or move UNIT. No other host
    starts UNIT, even if raftd or the whole host is down. You can stop and start UNIT on its current
    host with systemctl. `raftctl units` shows the service as held. The exit status is 6 after
    `raftctl units stop`.
    """
    name = survey.unit_named(connection, unit)
    asked = _read(connection, name) or _ask(connection, name)
    try:
        found = _wait(connection, name, lambda now: now.step in {SAVED, RESUMING})
    finally:
        is_withdrawn = asked.step == ASKED and _replace(connection, name, asked, None)
    if found is None or is_withdrawn:
        if reason := Contact(connection).why_unconfirmed(asked.node):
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
    _print(connection, name, found.node, f"{name} is held on {found.node}", held=True)


@click.command(cls=Command, examples="raftctl units resume postgresql")
@click.argument("unit", shell_complete=complete_units)
@click.option(
    "--force",
    is_flag=True,
    help="Do not wait for confirmation from a failed host. Power that host off first.",
)
@pass_connection
def resume(connection: CommandConnection, unit: str, force: bool) -> None:
    """End maintenance mode for UNIT, and re-enable failover.

    The change takes effect when the host that holds UNIT confirms it. If UNIT is stopped on that
    host, it is started.

    With --force, another host can start UNIT immediately. If the original host is still running
    UNIT, it then runs on two hosts (split-brain).
    """
    name = survey.unit_named(connection, unit)
    found = _read(connection, name)
    node = found.node if found else awaited_holder(connection, name, force=force)
    if not node:
        _print(connection, name, _holder(connection, name), f"{name} is not held", held=False)
        return
    if found is None:
        lease = connection.do(calls.grant(_FORCED_TTL_S)).id
        connection.do(calls.put(f"{RESUMES}{name}", node, lease))
    message = f"{name} is no longer held"
    while found is not None and not _begin_resuming(connection, name, found):
        found = _read(connection, name)
    if found is not None and force:
        connection.do(calls.revoke(found.lease))
        _clear_held_status(connection, name)
        if Contact(connection).why_unconfirmed(node):  # Otherwise, its agent confirms the stop.
            records.change(connection, name, partial(_released_by, node))
    if force:
        message += f". Make sure that {node} is powered off: it may still be running {name}"
    elif found is not None and not _ends(connection, name, found.lease):
        message = (
            f"{name} stays held until {node} confirms, which requires raftd and {service_for(name)}"
            f" to be running there, and a working connection to the leader. If {node} has failed,"
            f" power it off first, and then run `raftctl units resume --force {name}`"
        )
        raise Failure(message, ExitCode.OUTCOME_UNKNOWN)
    _print(connection, name, node, message, held=False)


def _released_by(node: str, record: SetRecord) -> SetRecord:
    is_claimed = record.claim.node == node and not record.is_claim_unknown
    return record.released() if is_claimed else record


def _clear_held_status(connection: CommandConnection, name: str) -> None:
    """Replace the status of a dead agent, which would show the hold until its lease expires."""
    for each in survey.locks(connection).get(name, ()):
        if each.status in {QueueStatus.HELD, QueueStatus.HELD_STOPPED}:
            put = Put(place_of(name, each.lease), QueueStatus.WAITS, lease=each.lease)
            conditional.write_if_value(connection, each.state, put)


def _holder(connection: CommandConnection, name: str) -> str:
    return survey.queue_of(name, survey.units(connection))[0].node


def awaited_holder(connection: CommandConnection, name: str, *, force: bool) -> str:
    """Return the node with a hold from before a restore. Without `force`, raise Failure for it."""
    for report in map(agents.decode, below(connection, f"{AGENTS}{name}/").values()):
        if report.awaited_holder:
            if not force:
                refuse(f"{name} may still be running, because {'; '.join(report.obstacles[:1])}")
            return report.awaited_holder
    return ""


def _ask(connection: CommandConnection, name: str) -> Hold:
    awaited_holder(connection, name, force=False)
    holder = survey.queue_of(name, survey.units(connection))[0]
    node = holder.node
    if holder.is_vetoed and records.read(connection, name).is_contested_for(node):
        # Maintenance mode would open the guard on a host that must not start the set.
        refuse(f"{name} cannot be held on {node}, where it {holder.state}")
    asked = Hold(node, ASKED, connection.do(calls.grant(_TTL_S)).id, int(time.time() * 1000))
    request = Put(HOLDS + name, services.encode(asked), lease=asked.lease)
    is_first = Compare(HOLDS + name, absent=True)
    # Maintenance mode opens the guard, so the set could run although its stop was confirmed.
    is_not_stopped = Compare(STOPS + name, absent=True)
    if conditional.write(connection, {}, request, only_if=[is_first, is_not_stopped]):
        return asked
    survey.refuse_if_stopped(name, below(connection, STOPS))
    return _read(connection, name) or asked  # another administrator was faster


def _begin_resuming(connection: CommandConnection, name: str, found: Hold) -> bool:
    if found.step == ASKED:
        return _replace(connection, name, found, None)
    return _replace(connection, name, found, found._replace(step=RESUMING))


def _ends(connection: CommandConnection, name: str, lease: int) -> bool:
    last = _wait(connection, name, lambda now: now.lease != lease)
    return last is None or last.lease != lease


def _read(connection: CommandConnection, name: str) -> Hold | None:
    if (value := below(connection, HOLDS).get(name)) is None:
        return None
    found = services.decode(Hold(), value)
    if services.encode(found) != value:
        raise Failure(f"the key {HOLDS}{name} was not written by this version of raftctl")
    return found


def _replace(connection: CommandConnection, name: str, old: Hold, new: Hold | None) -> bool:
    key = f"{HOLDS}{name}"
    change = Delete(key) if new is None else Put(key, services.encode(new), lease=new.lease)
    return conditional.write_if_value(connection, services.encode(old), change)


def _wait(connection: CommandConnection, name: str, is_done: Callable[[Hold], bool]) -> Hold | None:
    """Poll the hold until `is_done`, its deletion or the timeout, and return its last value."""
    end = time.monotonic() + (connection.timeout or CONFIRM_S)
    while (found := _read(connection, name)) and not is_done(found) and time.monotonic() < end:
        time.sleep(survey.POLL_S)
    return found


def _print(
    connection: CommandConnection, name: str, node: str, message: str, *, held: bool
) -> None:
    if connection.json:
        connection.printer.json({"unit": name, "node": node, "held": held})
    else:
        connection.printer.lines([text.clean(message)])
