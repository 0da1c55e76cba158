"""`raftctl init`: runs `raftd init`."""

from __future__ import annotations

import os
import shutil
import sys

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
    """Create the configuration for a new cluster.

    This runs `raftd init`; see `raftd init --help` for its options. It does not require a running
    node.

    Run the command on each host with the names and addresses of all nodes, or without arguments to
    be prompted for them. With --tokens, run it on the first host only, and run `raftd join` on the
    other hosts.
    """
    beside = os.path.dirname(os.path.abspath(sys.argv[0]))  # noqa: PTH100, PTH120 - no pathlib
    raftd = shutil.which("raftd", path=f"{beside}:/usr/sbin:{os.environ.get('PATH', '')}")
    if raftd is None:
        raise Failure(
            "cannot find the raftd executable, which implements this command", ExitCode.FAILED
        )
    os.execv(raftd, [raftd, "init", *arguments])  # noqa: S606 - our own command
