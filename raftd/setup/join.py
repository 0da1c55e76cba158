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
      Prompt for the token.
  raftd join < token
      Read the token from a file.
"""


@click.command(
    short_help="Join this host to a cluster with a token.",
    epilog=_EXAMPLES,
    context_settings={"allow_extra_args": True},
)
@OUTPUT
@click.pass_context
def join(context: click.Context, output: str) -> None:
    """Join this host to a cluster with a token.

    `raftd init --tokens` and `raftctl members add` print the token. This command prompts for it,
    or reads it from standard input. It then generates a private key, which never leaves this host,
    writes the configuration, and enables and starts the node. Finally, it lists the cluster's
    services that are not set up on this host.

    If the command fails or is interrupted, run it again with the same token.
    """
    if context.args:
        raise click.UsageError(
            "other users can see command line arguments, so paste the token at the prompt of `raftd"
            " join`; to replace an exposed token, run `raftctl members token NAME`"
        )
    if sys.stdin is not None and sys.stdin.isatty():
        text = click.prompt("Token (input is hidden)", hide_input=True, err=True)
    else:
        data = sys.stdin.buffer.read(2 * joining.MAX_TOKEN) if sys.stdin else b""
        text = data.decode("utf-8-sig", errors="replace")
    try:
        invitation = joining.read_token(text)
    except DecodeError as error:
        say.fail(str(error), ExitStatus.USAGE)
    from raftd.setup import new_host  # noqa: PLC0415 - the daemon does not need it

    report(output, lambda: new_host.join(invitation))
