"""Warns that a stream starts beyond the end of the log, where it would wait without a word."""

from __future__ import annotations

import click

from raftd.reports import LogInfo


def warn_if_beyond(info: LogInfo, first: int) -> None:
    """Print a warning if the entry `first` is neither in the log nor the next one."""
    last = info.last_index
    if first > last + 1:
        click.echo(
            f"raftctl: waiting for entry {first}, but this node's log ends at {last}; if the"
            " cluster was set up again, run this command without --from",
            err=True,
        )
