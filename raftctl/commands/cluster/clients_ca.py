"""`raftctl clients ca`: exports the CA bundle with which etcd clients verify the nodes."""

from __future__ import annotations

import sys

import click

from raftctl.output.command_session import CommandSession
from raftctl.parsing.options import Command, pass_session
from raftd.client.protocol import NODE
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean


@click.command(cls=Command, examples="raftctl clients ca > ca.pem")
@pass_session
def ca(session: CommandSession) -> None:
    """Print the CA bundle that clients use to verify the nodes.

    The bundle contains one CA certificate for each member. Distribute a new bundle to the clients
    after you add, replace or remove a member, and after a restore or a disaster recovery.
    """
    answer = session.call(f"{NODE}.ListAuthorities", {"timeout_ms": session.timeout_ms})
    found = [each for each in answer["authorities"] if each.get("certificate")]
    why = "a node generates one when it starts with an https:// address and no cert_file in [etcd]"
    if not found:
        message = f"no member has a CA certificate: {why}; with cert_file, use your own CA"
        raise Failure(message, ExitCode.REFUSED)
    if missing := [each["member"] for each in answer["authorities"] if each not in found]:
        warning = f"this file has no CA certificate for {', '.join(missing)}: {why}"
        print(f"raftctl: warning: {clean(warning)}", file=sys.stderr)
    for each in found:
        if session.json:
            session.printer.json(each)
        else:
            session.printer.lines(map(clean, each["certificate"].splitlines()))
