"""`raftctl log verify`: checks the log and the snapshot of a running node."""

from __future__ import annotations

from collections.abc import Iterator

import click
import msgspec

from raftctl.output.command_connection import CommandConnection
from raftctl.output.progress import Bar
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import log_calls
from raftd.reports import VerificationReport


@click.command(
    cls=Command,
    examples="""
    raftctl log verify
    raftctl log verify -o json | jq .damage
    """,
)
@pass_connection
def verify(connection: CommandConnection) -> int:
    """Check this node's log and snapshot for corruption.

    The node reads the files from its disk while it keeps running, and verifies every checksum. It
    also does this automatically once a day. If a file is corrupt, the node compares its state with
    the other members, and replaces the file with a new snapshot if they agree. If no comparison is
    possible, it keeps the replaced files. The command waits for the result.

    Exits with status 1 if it finds corruption, even if the node has repaired it. The command does
    not look for corruption in the state database or on other nodes, and works without a quorum.
    """
    result = _request(connection)
    if connection.json:
        connection.printer.json(msgspec.to_builtins(result))
    else:
        connection.printer.lines(_describe(result))
    return ExitCode.FAILED if result.damage else ExitCode.OK


def _request(connection: CommandConnection) -> VerificationReport:
    """Return the node's result, and show its progress in the meantime. Raises Failure."""
    bar = None
    for reply in connection.stream(log_calls.verify()):
        bar = bar or Bar(reply.total_bytes)
        bar.show(reply.done_bytes)
        if reply.verification is not None:
            return reply.verification
    raise Failure("invalid response from the daemon: the result is missing")


def _describe(result: VerificationReport) -> Iterator[str]:
    count = result.segments
    files = "1 segment" if count == 1 else f"{count} segments"
    if result.snapshot_index:
        files += f" and the snapshot up to entry {result.snapshot_index}"
    yield f"Checked {files}, {formats.size(result.size_bytes)}."
    if not result.damage:
        yield "No corruption found."
        return
    for damage in result.damage:
        place = damage.file
        if damage.offset is not None:
            place += f", byte {damage.offset}"
        yield f"Corrupt: {place}: {damage.reason}."
    if result.repaired:
        yield "The node has repaired its data, and its files are intact now."
        yield "Check this host's disk and memory, because the fault may recur."
    else:
        yield f"The node cannot repair its data: {result.why_not_repaired}."
        yield "Do not stop the node, because it would not start again. It retries automatically."
    if result.kept_in:
        yield "No other member could confirm the node's keys and values."
        yield f"The previous log and snapshot are kept in {result.kept_in}."
