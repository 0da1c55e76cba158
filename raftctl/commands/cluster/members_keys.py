"""`raftctl members token`, `renew` and `own-keys`: manage join tokens and per-member keys."""

from __future__ import annotations

import sys

import click
import msgspec

from raftctl.output.command_session import CommandSession
from raftctl.parsing.completion import complete_members
from raftctl.parsing.options import Command, pass_session
from raftd.ha.base.text import clean
from raftd.ha.cluster import members_calls


@click.command(cls=Command, examples="raftctl members token node4 | ssh root@host4 raftd join")
@click.argument("name", shell_complete=complete_members)
@pass_session
def token(session: CommandSession, /, name: str) -> None:
    """Print a new join token for `raftd join`.

    The previous token for NAME is revoked.

    If NAME has already joined, the token cannot be used to join. It only provides NAME with the
    current certificates of the other members, and does not require a quorum. Use it to reconnect a
    node that was offline while all other members were replaced.
    """
    answer = session.do(members_calls.new_token(name))
    if session.json:
        session.printer.json(msgspec.to_builtins(answer))
        return
    if answer.joined:
        only = "has already joined: this token only updates its list of certificates"
        print(clean(name), only, file=sys.stderr)
    print_token(session, name, answer.token)


def print_token(session: CommandSession, name: str, text: str) -> None:
    """Print the token to standard output, for pipes, and the instructions to standard error."""
    how = f"within an hour, run `raftd join` on the host of {name} and paste this token:"
    print(clean(how), file=sys.stderr)
    session.printer.text(f"{clean(text)}\n")


@click.command(cls=Command, examples="raftctl members renew")
@pass_session
def renew(session: CommandSession) -> None:
    """Rotate the keys and certificates of all members now.

    Members also rotate their keys automatically once a year. Rotation takes a few seconds, and the
    cluster stays available. It is postponed while a member is down or a join token is unused.
    """
    _renew(session, first=False)


@click.command("own-keys", cls=Command, examples="raftctl members own-keys")
@pass_session
def own_keys(session: CommandSession) -> None:
    """Migrate from a CA to automatically rotated member keys.

    Each member generates its own key, and certificates issued by the CA are no longer accepted.
    Afterwards, new hosts join with a token, and `members remove` revokes a host's access. The
    migration cannot be undone.

    All members must have tls+tcp:// addresses. The CA's private key (ca.key) is not required.
    """
    _renew(session, first=True)


def _renew(session: CommandSession, *, first: bool) -> None:
    answer = session.do(members_calls.renew_keys(first=first))
    if session.json:
        session.printer.json(msgspec.to_builtins(answer))
    elif answer.index is None:
        session.printer.lines(
            ["nothing to do: the members already have their own keys, or are generating them"]
        )
    else:
        session.printer.lines(
            ["the members are generating new keys; `raftctl status` warns if a member has to wait"]
        )
