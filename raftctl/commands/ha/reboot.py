"""`raftctl reboot`: reboots this host as part of a rolling reboot."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import click

from raftctl.commands.ha.drain import run_drain, undrain
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl, window
from raftctl.parsing.options import Command
from raftctl.parsing.window import Window
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, ReaderGone
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls
from raftd.ha.reboot import turns
from raftd.ha.reboot.steps import OnLocalData, Steps
from raftd.ha.reboot.this_host import TIMER, Postponed, RebootHost

_PAUSE_S = 5.0
_NOTES = f"""{TIMER} runs `raftctl reboot --when-needed` every ten minutes,
which also passes the turn to the next host after a reboot. You must therefore
enable the timer on every host: systemctl enable --now {TIMER}"""


@click.command(
    cls=Command,
    notes=_NOTES,
    examples="""
    raftctl reboot
    raftctl reboot --when-needed --window 02:00-05:00
    raftctl reboot --status
    raftctl reboot --continue
    """,
)
@click.option("--when-needed", is_flag=True, help="Reboot only if /run/reboot-required exists.")
@click.option(
    "--window",
    "hours",
    type=window.parse,
    metavar="FROM-TO",
    shell_complete=window.complete,
    help="With --when-needed, reboot only in this maintenance window (local time), such as"
    " 02:00-05:00, or never.",
)
@click.option(
    "--wait",
    type=ttl.seconds_or_0,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Wait at most this long, such as 1h (default: no limit, or 0 with --when-needed).",
)
@click.option(
    "--accept-outage",
    is_flag=True,
    help="Reboot although that interrupts services whose data is on this host's own disks.",
)
@click.option(
    "--continue",
    "continues",
    is_flag=True,
    help="Let the next host reboot although a service or health check fails on this host.",
)
@click.option(
    "--status", "shows", is_flag=True, help="Show which host's turn it is, without rebooting."
)
@click.pass_context
def reboot(
    ctx: click.Context,
    when_needed: bool,
    hours: Window | None,
    wait: int | None,
    *,
    accept_outage: bool,
    continues: bool,
    shows: bool,
) -> None:
    """Reboot this host safely, as part of a rolling reboot.

    Hosts reboot one at a time. The command waits for this host's turn, drains the node as `raftctl
    drain` does, and reboots the host. It refuses with status 6 if the cluster would lose its
    quorum, if the node would not come back, or if one of raftd's running units is not enabled. It
    also refuses if a service works on this host, but its preflight command fails on all standbys.

    A service with local data cannot leave its host. The command refuses to interrupt it, unless you
    specify --accept-outage. With --when-needed, `raftctl doctor` reports the blocked reboot.

    The command also waits for dpkg, jobs of `raftctl once` and shutdown inhibitors. It waits while
    a service on this host is in maintenance mode or has no working standby, and while this host has
    the only current copy of a replicated disk.

    The next host gets its turn when this node has caught up, the enabled services that were active
    before the reboot have been active for 20 seconds, and all health checks in /etc/raftd/healthy.d
    succeed. If that takes more than 30 minutes, `raftctl reboot` fails on the other hosts, and
    `raftctl status` reports the problem. --continue ends the wait, and does not reboot.
    """
    connection = ctx.ensure_object(CommandConnection)
    if shows:
        _show(connection)
        return
    if hours is not None and not when_needed:
        raise click.UsageError("--window requires --when-needed.")
    if continues and (when_needed or accept_outage):
        raise click.UsageError("--continue does not reboot, so it takes no options for a reboot.")
    host = RebootHost()
    _check(host, needs_timer=not (when_needed or continues))
    say = partial(print_event, connection)
    drain = partial(run_drain, connection, for_reboot=True)
    on_local_data = OnLocalData.REPORT if when_needed else OnLocalData.REFUSE
    if accept_outage:
        on_local_data = OnLocalData.ACCEPT
    steps = Steps(connection, host, drain, partial(ctx.invoke, undrain), say, on_local_data)
    why_not = partial(_why_not, host, hours) if when_needed else lambda: None
    if wait is None and when_needed:
        wait = 0
    step = steps.resume if continues else partial(steps.next, why_not)
    reason = wait_for_turn(host, step, say, wait)
    if reason is not None and not when_needed:
        raise Failure(f"refused: {reason}", ExitCode.REFUSED)
    if reason is not None:
        say("waits", reason)


def _check(host: RebootHost, *, needs_timer: bool) -> None:
    if os.geteuid() != 0:
        message = "not permitted: only root can reboot this host; use sudo"
        raise Failure(message, ExitCode.NOT_PERMITTED)
    if needs_timer and not host.is_timer_enabled():
        message = f"refused: {TIMER} is disabled, so no other host could reboot after this one"
        raise Failure(f"{message}: run `systemctl enable --now {TIMER}`", ExitCode.REFUSED)


def _why_not(host: RebootHost, hours: Window | None) -> str | None:
    if not host.needs_reboot():
        return "this host does not need a reboot"
    if hours is not None and not hours.contains(host.time()):
        return "this host needs a reboot, but is outside its maintenance window"
    return None


def print_event(connection: CommandConnection, event: str, message: str) -> None:
    if connection.json:
        connection.printer.json({"event": event, "message": message})
    elif event != "nothing" or connection.printer.terminal:  # the timer would fill the journal
        connection.printer.lines([clean(message)])
    with suppress(ReaderGone, Failure):  # An output error must not cancel the reboot.
        connection.printer.flush()


def wait_for_turn(
    host: RebootHost,
    step: Callable[[], None],
    say: Callable[[str, str], None],
    seconds: int | None,
    pause_s: float = _PAUSE_S,
) -> str | None:
    """Repeat `step` until it succeeds, and return None. After `seconds`, return why it has not."""
    end = None if seconds is None else host.monotonic() + seconds
    printed = ""
    while True:
        try:
            step()
        except Postponed as reason:
            if end is not None and host.monotonic() >= end:
                return str(reason)
            if str(reason) != printed:
                printed = str(reason)
                say("waits", printed)
        else:
            return None
        host.sleep(pause_s)


def _show(connection: CommandConnection) -> None:
    turn = turns.read(connection, stale=True)
    status = connection.do(node_calls.status())
    if connection.json:
        found = None if turn is None else {"node": turn.node, "since_ms": turn.since_ms}
        failed = [] if turn is None else list(turn.failed)
        connection.printer.json({"turn": found} | ({"failed_services": failed} if failed else {}))
    elif turn is None:
        connection.printer.lines(["no reboot is in progress"])
    else:
        connection.printer.lines([clean(turns.describe(turn, status))])
