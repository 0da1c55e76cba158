"""`raftctl clients ca`: exports the CA bundle with which etcd clients verify the nodes."""

from __future__ import annotations

import sys

import click
import msgspec

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls
from raftd.ha.cluster.keys import below
from raftd.workloads.keys import ETCD_EXPORTED, ETCD_PORTS


@click.command(cls=Command, examples="raftctl clients ca > ca.pem")
@pass_connection
def ca(connection: CommandConnection) -> None:
    """Print the CA bundle that clients use to verify the nodes.

    The bundle contains one CA certificate for each member. Clients on a member's host can use the
    file /var/lib/raftd-ca/NODE.pem, which the node keeps current. Give all others a new bundle
    after each membership change. The status warns while root's last export lacks a member.
    """
    listed = connection.do(node_calls.authorities())
    authorities = [authority for authority in listed if authority.certificate]
    members_without_ca = [authority.member for authority in listed if not authority.certificate]
    why = "a node generates one when it starts with an https:// address and no cert_file in [etcd]"
    if not authorities:
        message = f"no member has a CA certificate: {why}; with cert_file, use your own CA"
        raise Failure(message, ExitCode.REFUSED)
    if members_without_ca:
        warning = f"this file has no CA certificate for {', '.join(members_without_ca)}: {why}"
        print(f"raftctl: warning: {clean(warning)}", file=sys.stderr)
    certificates = [authority.certificate for authority in listed if authority.certificate]
    if connection.json:
        for authority in authorities:
            connection.printer.json(msgspec.to_builtins(authority))
    else:
        for certificate in certificates:
            connection.printer.lines(map(clean, certificate.splitlines()))
    connection.printer.flush()  # a bundle that could not be written is no export
    try:
        bundle = "".join(certificates)
        if not sys.stdout.isatty() and bundle not in below(connection, ETCD_EXPORTED).values():
            connection.do(calls.put(ETCD_EXPORTED, bundle, None))
    except Failure as failure:
        if failure.code != ExitCode.NOT_PERMITTED:
            print(clean(f"raftctl: warning: cannot record the export: {failure}"), file=sys.stderr)


def reminder(connection: CommandConnection) -> dict[str, str]:
    """Return the advice for a membership change, if there is a bundle. This needs no quorum."""
    advice = "afterwards, update etcd clients' host lists and CA bundles (`raftctl clients ca`)"
    try:
        ports = below(connection, ETCD_PORTS, stale=True).values()
    except Failure:
        return {}
    return {"etcd_clients": advice} if any("BEGIN CERTIFICATE" in each for each in ports) else {}
