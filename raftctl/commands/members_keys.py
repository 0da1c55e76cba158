"""`raftctl members token`, `renew` and `own-keys`: manage join tokens and per-member keys."""

from __future__ import annotations

import sys

import click

from raftctl.completion import complete_members
from raftctl.options import Command, pass_session
from raftctl.session import Session
from raftctl.text import clean
from raftd.client.protocol import NODE


@click.command(cls=Command, examples="raftctl members token node4 | ssh root@host4 raftd join")
@click.argument("name", shell_complete=complete_members)
@pass_session
def token(session: Session, /, name: str) -> None:
    """Print a new token for `raftd join`.

    The earlier token of NAME stops working. If NAME has joined already, the token admits nobody: it
    only tells NAME the certificates of the other members. That helps a node that was off while all
    of them were replaced, and needs no quorum.
    """
    parameters = {"name": name, "timeout_ms": session.timeout_ms}
    answer = session.call(f"{NODE}.NewToken", parameters, changes=True)
    if session.json:
        session.printer.json(answer)
        return
    if answer["joined"]:
        only = "has joined already: this token only updates its list of certificates"
        print(clean(name), only, file=sys.stderr)
    say_token(session, name, answer["token"])


def say_token(session: Session, name: str, text: str) -> None:
    """Print the token to standard output, for pipes, and the instructions to standard error."""
    how = f"within an hour, run `raftd join` on the host of {name} and paste this token:"
    print(clean(how), file=sys.stderr)
    session.printer.text(f"{clean(text)}\n")


@click.command(cls=Command, examples="raftctl members renew")
@pass_session
def renew(session: Session) -> None:
    """Make all members replace their keys now.

    They also do this once a year by themselves. It takes a few seconds, and the cluster keeps
    working. It waits while a member is off or a token is unused.
    """
    _renew(session, first=False)


@click.command("own-keys", cls=Command, examples="raftctl members own-keys")
@pass_session
def own_keys(session: Session) -> None:
    """Change from a CA to keys that need no care.

    Each member makes its own key, and certificates from the CA stop working. Then hosts join with a
    token, and `members remove` locks a host out. This cannot be undone.

    All members need tls+tcp:// addresses and raftd 0.2.0 or later. ca.key is not needed.
    """
    _renew(session, first=True)


def _renew(session: Session, *, first: bool) -> None:
    parameters = {"first": first, "timeout_ms": session.timeout_ms}
    answer = session.call(f"{NODE}.RenewKeys", parameters, changes=True)
    if session.json:
        session.printer.json(answer)
    elif answer.get("index") is None:
        session.printer.lines(["nothing to do: the members have their own keys, or make them now"])
    else:
        session.printer.lines(
            ["the members make new keys; `raftctl status` warns if one must wait"]
        )
