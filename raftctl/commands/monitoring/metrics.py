"""`raftctl metrics`: prints the node's metrics, or saves them for node_exporter."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from raftctl.output.command_session import CommandSession
from raftctl.parsing.options import Command, pass_session
from raftd.client.protocol import NODE
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import replace_file

_PEER_TIMEOUT_MS = 1000
_EXAMPLES = """
raftctl metrics | grep ^raftd_finding
raftctl metrics --file /var/lib/prometheus/node-exporter/raftd.prom
"""


def fetch(session: CommandSession) -> dict[str, Any]:
    """Return the node's response to GetMetrics, which contains `metrics` and `status`."""
    timeout_ms = min(session.timeout_ms, _PEER_TIMEOUT_MS)
    return session.call(f"{NODE}.GetMetrics", {"timeout_ms": timeout_ms})


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--file",
    type=click.Path(dir_okay=False, readable=False, path_type=Path),
    help="Write the metrics to this file atomically, and make it world-readable.",
)
@pass_session
def metrics(session: CommandSession, file: Path | None) -> None:
    """Print this node's metrics in the Prometheus text format.

    These are the same metrics as at /metrics, but they do not require an HTTP port. Use --file to
    export them through node_exporter's textfile collector. The exit status is 0 if the node
    responds, even without a quorum.
    """
    if session.json:
        if file is not None:
            raise click.UsageError("--file writes the Prometheus text format: omit -o json.")
        session.printer.json({"metrics": fetch(session)["metrics"]})
        return
    from raftd.exposition import as_text  # noqa: PLC0415 - help and completion do not need it

    text = as_text(fetch(session)["metrics"])
    if file is None:
        session.printer.raw(text)
        return
    try:
        if file.is_symlink() or (file.exists() and not file.is_file()):
            raise Failure(f"{file} is not a regular file: specify a regular file, or omit --file")
        replace_file(str(file), text, 0o644, sync=False)
    except OSError as error:
        raise Failure(f"cannot write {file}: {error.strerror}") from None
