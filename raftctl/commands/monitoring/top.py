"""`raftctl top`: a live dashboard of members, rates, latencies, services and findings."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import click
import msgspec

from raftctl.diagnosis.top.trends import Rates, Reading, between
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, duration, pass_connection
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import node_calls

_EXAMPLES = """
raftctl top
raftctl top --interval 10s --count 360 > last-hour.txt
raftctl top -o json | jq .rates.commit_p99_ms
"""


def _interval(text: str) -> float:
    return duration(text, "100ms", "1h")


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--interval",
    type=_interval,
    default="1s",
    metavar="TIME",
    help="Time between updates (default: 1s).",
)
@click.option(
    "-n", "--count", type=click.IntRange(1, 10**9), metavar="N", help="Print N updates, then exit."
)
@pass_connection
def top(connection: CommandConnection, interval: float, count: int | None) -> None:
    """Show a live dashboard of the cluster.

    The dashboard shows members, load, latency, services and findings. Rates and latencies are
    measured on the local node, except that entries/s counts the writes of the whole cluster. Each
    sparkline has one column per update, and is scaled from 0 to PEAK.

    The dashboard keeps working without a quorum and while the node restarts. Press q or Ctrl-C to
    exit with status 0. Without a terminal, or with -o json, the command prints one update, unless
    you specify --count.
    """
    printer, first = connection.printer, _read(connection)
    frames = islice(_frames(connection, first, interval), count or 1)
    with suppress(KeyboardInterrupt):
        if connection.json:
            for reading, rates in frames:
                units = [each._asdict() for each in reading.units()]
                status = msgspec.to_builtins(reading.status)
                printer.json({"status": status, "rates": rates._asdict(), "units": units})
                printer.flush()
            return
        from raftctl.diagnosis.top import display  # noqa: PLC0415 - help and completion do not need rich

        if printer.can_redraw and count is None:
            display.live(printer, _readings(connection, first), interval)
        else:
            display.printed(printer, frames)


def _read(connection: CommandConnection) -> Reading:
    return Reading(connection.do(node_calls.metrics()))


def _frames(
    connection: CommandConnection, old: Reading, interval: float
) -> Iterator[tuple[Reading, Rates]]:
    while True:
        time.sleep(interval)
        new = _read(connection)
        yield new, between(old, new)
        old = new


def _readings(connection: CommandConnection, first: Reading) -> Iterator[Reading | Failure]:
    yield first
    while True:
        try:
            yield _read(connection)
        except Failure as failure:
            connection.close()
            yield failure
