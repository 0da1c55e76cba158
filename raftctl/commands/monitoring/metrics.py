"""`raftctl metrics`: prints the node's metrics, or saves them for node_exporter."""

from __future__ import annotations

from pathlib import Path

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import replace_file
from raftd.ha.cluster import node_calls

_EXAMPLES = """
raftctl metrics | grep ^raftd_finding
raftctl metrics --file /var/lib/prometheus/node-exporter/raftd.prom
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--file",
    type=click.Path(dir_okay=False, readable=False, path_type=Path),
    help="Write the metrics to this file atomically, and make it world-readable.",
)
@pass_connection
def metrics(connection: CommandConnection, file: Path | None) -> None:
    """Print this node's metrics in the Prometheus text format.

    These are the same metrics as at /metrics, but they do not require an HTTP port. Use --file to
    export them through node_exporter's textfile collector. The exit status is 0 if the node
    responds, even without a quorum.
    """
    if connection.json:
        if file is not None:
            raise click.UsageError("--file writes the Prometheus text format: omit -o json.")
        connection.printer.json({"metrics": connection.do(node_calls.metrics()).metrics})
        return
    from raftd.exposition import as_text  # noqa: PLC0415 - prometheus_client would slow down the help

    text = as_text(connection.do(node_calls.metrics()).metrics)
    if file is None:
        connection.printer.raw(text)
        return
    try:
        if file.is_symlink() or (file.exists() and not file.is_file()):
            raise Failure(f"{file} is not a regular file: specify a regular file, or omit --file")
        replace_file(str(file), text, 0o644, sync=False)
    except OSError as error:
        raise Failure(f"cannot write {file}: {error.strerror}") from None
