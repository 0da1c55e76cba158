"""`raftctl jobs NAME --rerun`: permits one extra run of a job on this host."""

from __future__ import annotations

import shlex

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.jobs import claims, drop_in, losses
from raftd.ha.jobs.permits import Permits
from raftd.workloads.jobs import Run, is_running


def rerun(
    connection: CommandConnection, name: str, last: Run | None, now_ms: int, *, force: bool
) -> None:
    """Grant the permit, and print how to start the job. `last` must have `lost` filled in."""
    is_abandoned = False
    if last is not None:
        claims.check_start_time(name, last, now_ms, last.every_ms)
        if is_running(last, now_ms) or (last.is_open and losses.is_alive(last)):
            if not force:
                message = f"refused to repeat {name}: {claims.describe_running(name, last)}"
                raise Failure(message, ExitCode.REFUSED)
            claims.Job(connection, name, last.every_ms).abandon(last)
            is_abandoned = True
    until_ms = Permits(connection, name).grant(last)
    units = drop_in.units_of(name)
    step = _next_step(name, last, units)
    if connection.json:
        connection.printer.json(
            {"job": name, "until_ms": until_ms, "units": units, "next_step": step}
        )
        return
    lines = [f"This host may start one extra run of {name} until {formats.moment(until_ms)}."]
    if last is None and not units:
        lines.append(f"No run of {name} is recorded yet, so check that the name is correct.")
    elif last is not None and last.is_lost_in_reboot:
        lines.append(f"The last run was lost: {last.lost}. It may have finished before the reboot.")
    elif last is not None and is_abandoned:
        lines.append(f"The last run now counts as lost, but may still be running on {last.node}.")
    elif last is not None and last.lost:
        lines.append(f"The last run was lost, so first check that it has stopped on {last.node}.")
    lines.append(f"To start it on this host, {step}.")
    connection.printer.lines(map(clean, lines))


def _next_step(name: str, last: Run | None, units: list[str]) -> str:
    if units:
        return "run " + " or ".join(f"`systemctl start {shlex.quote(unit)}`" for unit in units)
    period = "TIME" if last is None else ttl.text(last.every_ms // 1000)
    return f"run its usual command, as in `raftctl once {name} --every {period} -- COMMAND`"
