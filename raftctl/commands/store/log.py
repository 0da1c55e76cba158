"""`raftctl log`: shows the entries of this node's log, and its files."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Protocol

import click
import msgspec

from raftctl.commands.store.log_verify import verify
from raftctl.output import log_end, log_view
from raftctl.output.command_connection import CommandConnection
from raftctl.output.live_log import LiveLog
from raftctl.output.log_view import EntryLines
from raftctl.output.printer import Printer
from raftctl.parsing.options import Group, pass_connection
from raftd.client.calls import wire
from raftd.errors import NoSuchEntry
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import log_calls
from raftd.ha.cluster.call_errors import failure_of
from raftd.reports import LogEntry, LogInfo

_PAGE = 500
_DEFAULT_COUNT = 10
_HIDDEN = {"check"}
"""Entry kinds that are hidden by default. They make up most of an idle cluster's log."""
_SHOWN_BYTES = 4096
_EXAMPLES = """
raftctl log tail -n 20
raftctl log tail -f
raftctl log show 42
raftctl log info
raftctl log verify
"""


@click.group(cls=Group, examples=_EXAMPLES)
def log() -> None:
    """Inspect this node's Raft log."""


@log.command(
    examples="""
    raftctl log tail -n 100 | less
    raftctl log tail -f --from 1
    raftctl log tail -f -o json | jq 'select(.kind == "configuration")'
    """
)
@click.option(
    "-n", "--lines", type=click.IntRange(min=0), metavar="N", help="Show N entries (default: 10)."
)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new entries until Ctrl-C.")
@click.option(
    "--from",
    "first",
    type=click.IntRange(min=1),
    metavar="INDEX",
    help="Start at INDEX. Without -n, show all entries from there.",
)
@click.option("--all", "everything", is_flag=True, help="Include entries of kind check.")
@pass_connection
def tail(
    connection: CommandConnection,
    lines: int | None,
    follow: bool,
    first: int | None,
    everything: bool,
) -> int:
    """Show the most recent log entries, oldest first.

    STATE is uncommitted (not yet known to be on a majority), committed (stored on a majority),
    applied (also executed by the state machine) or truncated (replaced by a new leader, and shown
    struck out). With -f on a terminal, the state is updated in place. Otherwise, -f prints an entry
    again when its state changes.

    WHO is the user who made the request, and the node that received it. -o json prints one object
    per line.

    Nodes use entries of kind check to verify that their state is consistent. These entries are
    hidden unless you specify --all.
    """
    if follow and first is not None and lines is not None:
        raise click.UsageError("-f shows all entries from INDEX on: omit -n or --from.")
    hidden = set() if everything else _HIDDEN
    sink = _sink(connection, redraw=follow)
    if not follow:
        for entries in _pages(connection, lines, first, hidden):
            sink.show(entries)
        return ExitCode.OK
    with suppress(KeyboardInterrupt):  # the normal way to stop following
        _follow(connection, sink, lines, first, hidden)
    return ExitCode.OK


@log.command(examples="raftctl log show 42")
@click.argument("index", type=click.IntRange(min=1))
@click.option(
    "--full", is_flag=True, help=f"Show the whole payload, not only the first {_SHOWN_BYTES} bytes."
)
@pass_connection
def show(connection: CommandConnection, index: int, full: bool) -> None:
    """Show the details of one log entry.

    Prints all fields of the entry, and its payload as text or as a hex dump. Exits with status 5 if
    the entry is not, or no longer, in this node's log.
    """
    found = connection.do(log_calls.entry(index))
    entry = found.entry
    payload = found.payload
    printer = connection.printer
    if connection.json:
        printer.json(msgspec.structs.asdict(entry) | {"payload_base64": wire(payload)})
        return
    printer.lines(log_view.entry_at_length(entry, payload, printer.columns, printer.paint))
    shown = payload if full else payload[:_SHOWN_BYTES]
    if shown:
        printer.text("\n")
        printer.lines(log_view.dump(shown))
    if len(shown) < len(payload):
        printer.lines([f"... and {len(payload) - len(shown)} bytes more: --full shows them"])


@log.command()
@pass_connection
def info(connection: CommandConnection) -> None:
    """Show the index range and the files of this node's log.

    A file's ENTRIES and TERMS do not include entries that were replaced later.
    """
    answer = connection.do(log_calls.info())
    printer = connection.printer
    if connection.json:
        printer.json(msgspec.to_builtins(answer))
    else:
        printer.lines(log_view.information(answer, printer.columns, printer.paint))


log.add_command(verify)


class _Sink(Protocol):
    def show(self, entries: Sequence[LogEntry]) -> None:
        """Print entries, or new states of entries."""


class _JsonLines:
    def __init__(self, printer: Printer) -> None:
        self._printer = printer

    def show(self, entries: Sequence[LogEntry]) -> None:
        for entry in entries:
            self._printer.json(msgspec.structs.asdict(entry))


class _Lines:
    def __init__(self, printer: Printer, lines: EntryLines) -> None:
        self._printer = printer
        self._lines = lines

    def show(self, entries: Sequence[LogEntry]) -> None:
        lines = []
        for row in self._lines.prepare(entries):
            lines += self._lines.date(row.entry)
            lines.append(self._lines.line(row))
        self._printer.lines(lines)


class _UnderHead:
    """Prints the header along with the first entries, which determine the column widths."""

    def __init__(self, printer: Printer, lines: EntryLines, below: _Sink) -> None:
        self._printer = printer
        self._lines = lines
        self._below = below
        self._done = False

    def show(self, entries: Sequence[LogEntry]) -> None:
        if not self._done:
            self._lines.prepare(entries)
            self._printer.lines(self._lines.head())
            self._done = True
        self._below.show(entries)


def _sink(connection: CommandConnection, *, redraw: bool) -> _Sink:
    printer = connection.printer
    if connection.json:
        return _JsonLines(printer)
    lines = EntryLines(printer)
    live = redraw and printer.can_redraw
    below = LiveLog(printer, lines) if live else _Lines(printer, lines)
    return _UnderHead(printer, lines, below)


def _follow(
    connection: CommandConnection,
    sink: _Sink,
    lines: int | None,
    first: int | None,
    hidden: set[str],
) -> None:
    held = connection.do(log_calls.info())
    if first is not None:
        _require_in_log(held, first, None)
        log_end.warn_if_beyond(held, first)
    else:
        first = _start(connection, held, _DEFAULT_COUNT if lines is None else lines, hidden)
    connection.printer.end_with_reader()
    newest = first
    try:
        for received in connection.stream(log_calls.follow(first)):
            entries = _shown(received, hidden)
            if entries:
                sink.show(entries)
                connection.printer.flush()
            newest = max([newest, *(entry.index for entry in received)])
    except Failure as failure:
        if failure.code is not ExitCode.NO_DAEMON:
            raise
        again = f"when it is back, resume with `raftctl log tail -f --from {newest}`"
        raise Failure(f"{failure}; {again}", failure.code) from failure


def _require_in_log(info: LogInfo, index: int, last: int | None) -> None:
    """Raises Failure if the log no longer has the entry `index`, or if it is after `last`."""
    if index < info.first_index or (last is not None and index > last):
        raise failure_of(NoSuchEntry(index, info.first_index, info.last_index))


def _pages(
    connection: CommandConnection, lines: int | None, first: int | None, hidden: set[str]
) -> Iterator[list[LogEntry]]:
    """Yield the requested entries, at most _PAGE at a time."""
    held = connection.do(log_calls.info())
    if first is not None:
        _require_in_log(held, first, held.last_index)
    elif held.first_index > held.last_index:
        click.echo("raftctl: this node's log is empty", err=True)
        return
    else:
        lines = _DEFAULT_COUNT if lines is None else lines
        first = _start(connection, held, lines, hidden)
    while first <= held.last_index and lines != 0:
        entries = connection.do(log_calls.entries(first, min(first + _PAGE - 1, held.last_index)))
        if not entries:
            return  # the entries were truncated meanwhile
        first = max(entries[-1].index, first) + 1
        shown = _shown(entries, hidden)[:lines]
        if shown:
            yield shown
        lines = None if lines is None else lines - len(shown)


def _start(connection: CommandConnection, held: LogInfo, count: int, hidden: set[str]) -> int:
    """Return the index at which the last `count` visible entries start, or the log's first one."""
    start = held.last_index + 1
    size = min(_PAGE, 2 * count + 8)  # usually enough to need only one call
    while count > 0 and start > held.first_index:
        end, start = start - 1, max(held.first_index, start - size)
        entries = connection.do(log_calls.entries(start, end))
        indexes = [entry.index for entry in _shown(entries, hidden)]
        if len(indexes) >= count:
            return indexes[-count]
        count -= len(indexes)
        size = _PAGE
    return start


def _shown(entries: list[LogEntry], hidden: set[str]) -> list[LogEntry]:
    return [entry for entry in entries if entry.kind not in hidden]
