"""`raftctl members`: shows and changes the members of the cluster."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click
import msgspec

from raftctl.commands.cluster import members_change, members_keys, members_single
from raftctl.output import status_view, table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing import pem_file
from raftctl.parsing.completion import complete_members
from raftctl.parsing.options import Group, pass_connection
from raftd import pem
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import members_calls, node_calls
from raftd.ha.cluster.members_calls import ChangeRequest

F = TypeVar("F", bound=Callable[..., Any])

_COLUMNS = (Column("MEMBER"), Column("ADDRESS"), Column("ROLE"), Column("CONTACT"))
_URL = "tls+tcp://host4:7001"
_LIST = """
raftctl members
raftctl members -o json | jq -r '.members[].address'
"""
_ADD = f"raftctl members add node4 host4\nraftctl members add node4 {_URL} > node4.toml"
_SET_ADDRESS = f"raftctl members set-address node3 host4\nraftctl members set-address node3 {_URL}"
_REMOVE = "raftctl members remove node3 --dry-run"


@click.group(cls=Group, invoke_without_command=True, examples=f"raftctl members\n{_ADD}\n{_REMOVE}")
@click.pass_context
def members(ctx: click.Context) -> None:
    """List, add, remove and replace cluster members.

    The cluster stays available during a membership change. Only one change can be in progress at a
    time. You can run these commands on any node.

    If the holder of an elected service does not respond, a change first waits for the failover. It
    waits at most twice the service's TTL or 30 seconds, whichever is longer, or for --timeout.
    """
    if ctx.invoked_subcommand is None:
        _show(ctx.ensure_object(CommandConnection))


@members.command("list", examples=_LIST)
@pass_connection
def list_members(connection: CommandConnection) -> None:
    """List the members with address, role and last contact."""
    _show(connection)


def _show(connection: CommandConnection) -> None:
    status = connection.do(node_calls.status())
    found = sorted(status.members, key=lambda member: member.name)
    if connection.json:
        connection.printer.json({"members": msgspec.to_builtins(found)})
        return
    rows = [
        [
            Cell(member.name),
            Cell(member.address or "-"),
            status_view.role(member),
            status_view.contact(member, status.node),
        ]
        for member in found
    ]
    printer = connection.printer
    printer.lines(table.render(_COLUMNS, rows, printer.columns, printer.paint))


def _changes(command: F) -> F:
    """Add the options that all membership changes share."""
    dry_run = click.option(
        "--dry-run",
        is_flag=True,
        help="Only show what would change. Exits with status 6 if the change would be refused.",
    )
    force = click.option(
        "--force", is_flag=True, help="Proceed even if the cluster temporarily loses its quorum."
    )
    return dry_run(force(command))


@members.command(examples=_ADD)
@click.argument("name")
@click.argument("address")
@click.option(
    "--voter/--learner",
    default=True,
    help="Add a voter (default), or a learner, which replicates all data but does not vote.",
)
@_changes
@pass_connection
def add(
    connection: CommandConnection,
    /,
    name: str,
    address: str,
    voter: bool,
    dry_run: bool,
    force: bool,
) -> None:
    """Add a new member at ADDRESS.

    If the members have their own keys, ADDRESS is HOST or HOST:PORT, and the command prints a join
    token for `raftd join` on the new host.

    Otherwise, the command prints the configuration file for the new host, and ADDRESS is
    tls+tcp://HOST:PORT or tcp://HOST:PORT. With tcp://, traffic is not encrypted, and anyone who
    can reach the port has full control of the cluster.

    The new member starts as a learner. Unless you specify --learner, it is promoted to a voter when
    it has caught up.

    A single node without an address cannot add members. There, the command prints the `raftd init`
    command that grows the node into a cluster.
    """
    done = f"added {name}; it becomes a voter when it is running and has caught up"
    if not voter:
        done = f"added {name} as a learner"
    request = ChangeRequest(
        "add", name, address=address, learner=not voter, dry_run=dry_run, force=force
    )
    try:
        members_change.run(connection, request, done)
    except Failure as failure:
        is_refused = failure.code in {ExitCode.USAGE, ExitCode.REFUSED}
        if is_refused and (advice := members_single.advice(connection, name, address, voter=voter)):
            raise Failure(advice, failure.code) from failure
        raise


@members.command(examples="raftctl members promote node4")
@click.argument("name", shell_complete=complete_members)
@_changes
@pass_connection
def promote(connection: CommandConnection, /, name: str, dry_run: bool, force: bool) -> None:
    """Promote a learner to a voter once it has caught up."""
    request = ChangeRequest("promote", name, dry_run=dry_run, force=force)
    members_change.run(connection, request, f"{name} becomes a voter when it has caught up")


@members.command(examples="raftctl members demote node3")
@click.argument("name", shell_complete=complete_members)
@_changes
@pass_connection
def demote(connection: CommandConnection, /, name: str, dry_run: bool, force: bool) -> None:
    """Demote a voter to a learner.

    The member continues to replicate all data, but no longer votes.
    """
    request = ChangeRequest("demote", name, dry_run=dry_run, force=force)
    members_change.run(connection, request, f"{name} is a learner")


@members.command(examples=_REMOVE)
@click.argument("name", shell_complete=complete_members)
@_changes
@pass_connection
def remove(connection: CommandConnection, /, name: str, dry_run: bool, force: bool) -> None:
    """Remove a member from the cluster.

    The member can be running or down. If it is the leader, it transfers leadership. If the members
    have their own keys, its host loses access to the cluster immediately.

    The member's elected services (see `raftctl units`) first get 30 seconds, or the time set with
    --timeout, to switch over to other nodes. The member is then removed regardless, and the command
    lists the services that did not move, and the steps that remain on the member's host.

    The member's data directory cannot be reused. To bring the node back, add it again and start it
    with an empty data directory.
    """
    request = ChangeRequest("remove", name, dry_run=dry_run, force=force)
    members_change.run(connection, request, f"{name} is removed")


@members.command(examples="raftctl members replace node3 node4 host4")
@click.argument("old", shell_complete=complete_members)
@click.argument("new")
@click.argument("address")
@_changes
@pass_connection
def replace(
    connection: CommandConnection, /, old: str, new: str, address: str, dry_run: bool, force: bool
) -> None:
    """Replace the member OLD with NEW at ADDRESS.

    If the members have their own keys, ADDRESS is HOST or HOST:PORT, and the command prints a join
    token for `raftd join` on the new host.

    Otherwise, the command prints the configuration file for the new host, and ADDRESS is
    tls+tcp://HOST:PORT or tcp://HOST:PORT. With tcp://, traffic is not encrypted, and anyone who
    can reach the port has full control of the cluster.

    NEW starts as a learner. When it has caught up, a single membership change promotes NEW to a
    voter and removes OLD.
    """
    done = f"added {new}; it replaces {old} when it is running and has caught up"
    request = ChangeRequest("replace", old, new, address, dry_run=dry_run, force=force)
    members_change.run(connection, request, done)


@members.command("set-address", examples=_SET_ADDRESS)
@click.argument("name", shell_complete=complete_members)
@click.argument("address")
@_changes
@pass_connection
def set_address(
    connection: CommandConnection, /, name: str, address: str, dry_run: bool, force: bool
) -> None:
    """Change the address of a member.

    ADDRESS is HOST, HOST:PORT, tls+tcp://HOST:PORT or tcp://HOST:PORT. If you omit the scheme or
    the port, the member keeps its current one. With tcp://, traffic is not encrypted, and anyone
    who can reach the port has full control of the cluster.

    The node listens on the address in its own configuration file. Edit that file first, then run
    this command, and then restart the node. A node that already runs at ADDRESS needs no restart.
    """
    done = f"the other nodes now connect to {name} at {address}"
    request = ChangeRequest("set_address", name, address=address, dry_run=dry_run, force=force)
    members_change.run(connection, request, done)


@members.command(examples="raftctl members revoke /etc/raftd/tls/crl.pem")
@click.argument("file", type=click.Path())
@pass_connection
def revoke(connection: CommandConnection, /, file: str) -> None:
    """Distribute a certificate revocation list to all nodes.

    FILE is the crl.pem that `raftd certificates --revoke NAME` creates. Revoke a host's certificate
    when the host is removed, lost or decommissioned, so that nobody can use the certificate to
    access the cluster. No restart is required. A node that is down receives the list when it
    reconnects.
    """
    remedy = "specify the file crl.pem that `raftd certificates --revoke` writes"
    revoked = pem_file.read(file, pem.REVOCATION_LIST, remedy, ExitCode.REFUSED)
    index = connection.do(members_calls.revoke_certificates(revoked))
    if connection.json:
        connection.printer.json({"index": index})
    else:
        connection.printer.lines([f"all nodes reject the revoked certificates in {clean(file)}"])


members.add_command(members_keys.token)
members.add_command(members_keys.renew)
members.add_command(members_keys.own_keys)
