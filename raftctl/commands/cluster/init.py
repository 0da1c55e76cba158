"""`raftctl init`: runs `raftd init`."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import click

from raftctl.parsing.options import Command
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure

_EXAMPLES = """
raftctl init
raftctl init --tokens node1=host1 node2=host2 node3=host3
raftctl init --tls node1=192.0.2.1 node2=192.0.2.2 node3=192.0.2.3
"""


@click.command(
    cls=Command,
    examples=_EXAMPLES,
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[NAME=ADDRESS]...")
def init(arguments: tuple[str, ...]) -> None:
    """Set up a new cluster (the same as `raftd init`).

    With --tokens, run this on the first host only. It starts the first node, or keeps the single
    node1 with its data, and prints a token for `raftd join` on each other host.

    Without --tokens, run this on each host with the names and addresses of all nodes, or without
    arguments to be prompted for them. It only writes that host's configuration file.

    The command does not require a running node. See `raftd init --help` for all options.
    """
    beside = Path(sys.argv[0]).absolute().parent
    raftd = shutil.which("raftd", path=f"{beside}:/usr/sbin:{os.environ.get('PATH', '')}")
    if raftd is None:
        raise Failure(
            "cannot find the raftd executable, which implements this command", ExitCode.FAILED
        )
    os.execv(raftd, [raftd, "init", *arguments])  # noqa: S606 - our own command
