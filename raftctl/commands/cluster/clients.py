"""`raftctl clients`: manages the credentials and permissions of etcd clients."""

from __future__ import annotations

import os
import re
import sys
from typing import Any

import click
import msgspec

from raftctl.commands.cluster.clients_ca import ca
from raftctl.commands.cluster.clients_key import key
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing import arguments, pem_file
from raftctl.parsing.completion import complete_clients, complete_files, complete_keys
from raftctl.parsing.options import Group, pass_connection
from raftd import pem
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean, readable
from raftd.ha.cluster import node_calls
from raftd.ha.cluster.node_calls import Client, WantedClient

_HEADS = (Column("CLIENT"), Column("CREDENTIALS"), Column("RIGHTS"))
_MAX_INPUT_BYTES = 4096
"""How much is read for a password."""
_ADD = "raftctl clients add patroni patroni.pem --write /service/"
_CA = "raftctl clients ca > ca.pem"


@click.group(
    cls=Group, invoke_without_command=True, examples=f"raftctl clients key patroni\n{_ADD}\n{_CA}"
)
@click.pass_context
def clients(ctx: click.Context) -> None:
    """Manage the credentials and permissions of etcd clients.

    If the etcd port has an https:// address, each client needs a certificate or a password, and
    permissions for its keys. The client list applies to all nodes. Without a subcommand, this
    command lists the clients.
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_clients)


clients.add_command(key)
clients.add_command(ca)


@clients.command("list", examples="raftctl clients list -o json | jq -r 'select(.all) | .name'")
@click.option(
    "--stale", is_flag=True, help="Read this node's local copy. Does not require a quorum."
)
@pass_connection
def list_clients(connection: CommandConnection, stale: bool) -> None:
    """List the clients and their permissions.

    Certificates are identified by the first digits of their SHA-256 fingerprint.
    """
    found = connection.do(node_calls.clients(stale=stale))
    printer = connection.printer
    if connection.json:
        for each in found:
            printer.json(_as_json(each))
    elif found:
        rows = [[Cell(e.name), Cell(_credentials(e)), Cell(_rights(e))] for e in found]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
    else:
        printer.lines(["no clients are configured"])


def _name(_ctx: click.Context, _argument: click.Parameter, name: str | None) -> str | None:
    if name and not name.isprintable():
        raise click.BadParameter("it must be printable text.")
    return name


@clients.command(
    examples=f"{_ADD}\nraftctl clients add kube-apiserver-etcd-client --all\n"
    "raftctl clients add app --password --write /app/"
)
@click.argument("name", shell_complete=complete_clients, callback=_name)
@click.argument("file", required=False, shell_complete=complete_files)
@click.option(
    "--read",
    multiple=True,
    metavar="PREFIX",
    shell_complete=complete_keys,
    help="Allow reading and watching keys with this prefix. Can be repeated.",
)
@click.option(
    "--write",
    multiple=True,
    metavar="PREFIX",
    shell_complete=complete_keys,
    help="Allow reading, watching and writing keys with this prefix. Can be repeated.",
)
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="Allow access to all keys except those under raftd/, use of other clients' leases, and"
    " compaction.",
)
@click.option(
    "--password/--no-password",
    default=None,
    help="Set the password from a prompt or standard input, or remove it. Either revokes the"
    " client's tokens.",
)
@click.option(
    "--common-name",
    is_flag=True,
    help="Accept certificates for NAME from your own CA. This replaces the client's registered"
    " certificates, and can be combined with a password.",
)
@click.option(
    "--if-changed",
    is_flag=True,
    help='Keep the client logged in if the password is the same, and print "unchanged" if there was'
    " nothing to do. Use this in playbooks.",
)
@pass_connection
def add(
    connection: CommandConnection,
    /,
    name: str,
    file: str | None,
    read: tuple[str, ...],
    write: tuple[str, ...],
    everything: bool,
    password: bool | None,
    common_name: bool,
    if_changed: bool,
) -> None:
    """Add a client, or update its credentials and permissions.

    FILE contains one or more client certificates; "-" reads them from standard input. If you add a
    client without FILE or --password, it must present a certificate with the common name NAME,
    issued by your own CA (ca_file in [etcd]).

    An existing client keeps the credentials that you do not specify. Its permissions are replaced,
    unless you only set or remove its password. Changing the permissions closes the client's
    connections.
    """
    has_prefixes = bool(read or write)
    has_both = everything and has_prefixes
    has_neither = not everything and not has_prefixes
    # A command that sets or removes a password may omit the permissions, which then stay the same.
    if has_both or (has_neither and password is None):
        raise click.UsageError("Specify --read PREFIX, --write PREFIX or both, or else --all.")
    if "" in write:
        raise click.UsageError("The prefix of --write is empty: use --all to allow all keys.")
    if password and file == "-":
        raise click.UsageError("Standard input is used for the password: specify FILE as a path.")
    certificates = None if file is None else _certificates_in(file)
    new_password = None
    if password is not None:
        new_password = _read_password(name) if password else ""
    wanted = WantedClient(
        name=name,
        all=everything,
        read=tuple(map(os.fsencode, read)),
        write=tuple(map(os.fsencode, write)),
        certificates=certificates,
        password=new_password,
        common_name=common_name,
        if_changed=if_changed,
    )
    added = connection.do(node_calls.add_client(wanted))
    client = added.client
    warnings = [*added.warnings, *_password_warnings(new_password or "")]
    for warning in warnings:
        _warn(warning)
    if connection.json:
        outcome = {"existed": added.existed, "changed": added.changed, "warnings": warnings}
        connection.printer.json(_as_json(client) | outcome)
    else:
        done = "updated" if added.existed else "added"
        if if_changed and not added.changed:
            done = "unchanged"
        connection.printer.lines(
            [clean(f"{done} {name} ({_credentials(client)}): {_rights(client)}")]
        )


def _read_password(name: str) -> str:
    """Read a one-line password from a prompt or standard input. The node checks its length."""
    if sys.stdin is not None and sys.stdin.isatty():
        prompt = f"Password for {name} (it is not shown)"
        text: str = click.prompt(prompt, hide_input=True, confirmation_prompt=True, err=True)
    else:
        data = arguments.read("-", _MAX_INPUT_BYTES, "a password has 1 to 72 bytes")
        text = data.decode("utf-8-sig", "surrogateescape")
        text = text.removesuffix("\n").removesuffix("\r")
    if not text or re.search("[\0\r\n\ud800-\udfff]", text):
        raise Failure("the password must be one non-empty line of UTF-8 text", ExitCode.USAGE)
    return text


def _password_warnings(password: str) -> list[str]:
    """Warn about leading or trailing whitespace, which is usually a copying or scripting error."""
    warning = (
        "the password begins or ends with whitespace, which clients must send too; if that is not"
        " intended, set the password again"
    )
    return [] if password == password.strip() else [warning]


def _certificates_in(file: str) -> str:
    """Return the certificates in a PEM file, omitting any private key that it also contains."""
    remedy = "specify the file NAME.pem that `raftctl clients key NAME` creates"
    return pem_file.read(file, pem.CERTIFICATE, remedy)


@clients.command(examples="raftctl clients remove patroni")
@click.argument("name", shell_complete=complete_clients, callback=_name)
@pass_connection
def remove(connection: CommandConnection, /, name: str) -> None:
    """Remove a client and revoke its access.

    The client's connections are closed, its tokens are revoked, and its leases expire. Keys that
    are not attached to those leases are kept.

    Once this command has returned, no node accepts the client's writes or keep-alives. A node that
    cannot reach the leader continues to serve stale data to the client until the node catches up.
    """
    removed = connection.do(node_calls.remove_client(name))
    if not removed.existed:
        message = f'client "{name}" does not exist: run `raftctl clients` to list the clients'
        raise Failure(message, ExitCode.NOT_FOUND)
    for warning in removed.warnings:
        _warn(warning)
    if connection.json:
        connection.printer.json({"name": name, "removed": True, "warnings": removed.warnings})
    else:
        connection.printer.lines([f"removed {clean(name)}"])


def _warn(message: str) -> None:
    print(f"raftctl: warning: {clean(message)}", file=sys.stderr)


def _credentials(client: Client) -> str:
    found = [each[:16] for each in client.fingerprints]
    if client.common_name:
        found.append("by common name")
    if client.password:
        found.append("password")
    return ", ".join(found)


def _prefixes(client: Client) -> dict[str, tuple[bytes, ...]]:
    return {"write": client.write, "read": client.read}


def _rights(client: Client) -> str:
    rights = (
        f"{verb} {readable(prefix) or '(all keys)'}"
        for verb, prefixes in _prefixes(client).items()
        for prefix in prefixes
    )
    return "all" if client.all else ", ".join(rights) or "none"


def _as_json(client: Client) -> dict[str, Any]:
    """Return a client as JSON. Like keys, prefixes are text if they are UTF-8, and else base64."""
    found: dict[str, Any] = msgspec.to_builtins(client)
    for verb, prefixes in _prefixes(client).items():
        try:
            found[verb] = [prefix.decode() for prefix in prefixes]
        except UnicodeDecodeError:
            found[f"{verb}_base64"] = found.pop(verb)
    return found
