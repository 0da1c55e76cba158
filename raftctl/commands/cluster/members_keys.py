"""`raftctl members token`, `renew` and `own-keys`: manage join tokens and per-member keys."""

from __future__ import annotations

import sys

import click
import msgspec

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_members
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.text import clean
from raftd.ha.cluster import members_calls


@click.command(cls=Command, examples="raftctl members token node4 | ssh root@host4 raftd join")
@click.argument("name", shell_complete=complete_members)
@pass_connection
def token(connection: CommandConnection, /, name: str) -> None:
    """Print a new join token for `raftd join`.

    The previous token for NAME is revoked.

    If NAME has already joined, the token cannot be used to join. It only provides NAME with the
    current certificates of the other members, and does not require a quorum. Use it to reconnect a
    node that was offline while all other members were replaced.
    """
    answer = connection.do(members_calls.new_token(name))
    if connection.json:
        connection.printer.json(msgspec.to_builtins(answer))
        return
    if answer.joined:
        only = "has already joined: this token only updates its list of certificates"
        print(clean(name), only, file=sys.stderr)
    print_token(connection, name, answer.token)


def print_token(connection: CommandConnection, name: str, text: str) -> None:
    """Print the token to standard output, for pipes, and the instructions to standard error."""
    how = f"within an hour, run `raftd join` on the host of {name} and paste this token:"
    print(clean(how), file=sys.stderr)
    connection.printer.text(f"{clean(text)}\n")


@click.command(cls=Command, examples="raftctl members renew")
@pass_connection
def renew(connection: CommandConnection) -> None:
    """Rotate the keys and certificates of all members now.

    Members also rotate their keys automatically once a year. Rotation takes a few seconds, and the
    cluster stays available. It is postponed while a member is down or a join token is unused.
    """
    _renew(connection, first=False)


@click.command("own-keys", cls=Command, examples="raftctl members own-keys")
@pass_connection
def own_keys(connection: CommandConnection) -> None:
    """Migrate from a CA to automatically rotated member keys.

    Each member generates its own key, and certificates issued by the CA are no longer accepted.
    Afterwards, new hosts join with a token, and `members remove` revokes a host's access. The
    migration cannot be undone.

    All members must have tls+tcp:// addresses. The CA's private key (ca.key) is not required.
    """
    _renew(connection, first=True)


def _renew(connection: CommandConnection, *, first: bool) -> None:
    answer = connection.do(members_calls.renew_keys(first=first))
    if connection.json:
        connection.printer.json(msgspec.to_builtins(answer))
    elif answer.index is None:
        connection.printer.lines(
            ["nothing to do: the members already have their own keys, or are generating them"]
        )
    else:
        connection.printer.lines(
            ["the members are generating new keys; `raftctl status` warns if a member has to wait"]
        )
