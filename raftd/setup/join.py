"""`raftd join`: reads a join token, and adds this host to the cluster as the token's member."""

from __future__ import annotations

import sys

import click

from raftd.config import say
from raftd.exit_status import ExitStatus
from raftd.setup.output import OUTPUT, report
from raftd.wire import joining
from raftd.wire.codec import DecodeError

_EXAMPLES = """\b
Examples:
  raftd join
      asks for the token
  raftd join < token
      reads it from a file
"""


@click.command(
    short_help="Join a cluster with a token.",
    epilog=_EXAMPLES,
    context_settings={"allow_extra_args": True},
)
@OUTPUT
@click.pass_context
def join(context: click.Context, output: str) -> None:
    """Make this host a member of a cluster, with a token from `raftd init --tokens` or `raftctl
    members add`.

    The command asks for the token, or reads it from standard input. It makes a key, which stays on
    this host, writes the configuration, and enables and starts the node. If it fails or is
    interrupted, run it again with the same token.
    """
    if context.args:
        raise click.UsageError(
            "other users can see arguments, so paste the token when `raftd join` asks for it;"
            " `raftctl members token NAME` replaces one that was seen"
        )
    if sys.stdin is not None and sys.stdin.isatty():
        text = click.prompt("Token (it is not shown)", hide_input=True, err=True)
    else:
        data = sys.stdin.buffer.read(2 * joining.MAX_TOKEN) if sys.stdin else b""
        text = data.decode("utf-8-sig", errors="replace")
    try:
        invitation = joining.read_token(text)
    except DecodeError as error:
        say.fail(str(error), ExitStatus.USAGE)
    from raftd.setup import new_host  # noqa: PLC0415 - the daemon does not need it

    report(output, lambda: new_host.join(invitation))
