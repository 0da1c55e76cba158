"""`raftctl clients`: manages the credentials and access rights of etcd clients."""

from __future__ import annotations

import os
import re
import sys
from typing import Any

import click

from raftctl import encoding, pem_file, table
from raftctl.commands.clients_key import key
from raftctl.completion import complete_clients, complete_files, complete_keys
from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
from raftctl.options import Group, pass_session
from raftctl.session import Session
from raftctl.table import Cell, Column
from raftctl.text import clean, readable
from raftd import pem
from raftd.client.protocol import NODE

_HEADS = (Column("CLIENT"), Column("CREDENTIALS"), Column("RIGHTS"))
_ADD = "raftctl clients add patroni patroni.pem --write /service/"
_CA = "raftctl clients ca > ca.pem"


@click.group(
    cls=Group, invoke_without_command=True, examples=f"raftctl clients key patroni\n{_ADD}\n{_CA}"
)
@click.pass_context
def clients(ctx: click.Context) -> None:
    """Show or change who may use the etcd port.

    At an https:// address, each client needs a certificate or a password, and rights. The list
    holds for all nodes.
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_clients)


clients.add_command(key)


@clients.command("list", examples="raftctl clients list -o json | jq -r 'select(.all) | .name'")
@click.option("--stale", is_flag=True, help="Show this node's list. This needs no quorum.")
@pass_session
def list_clients(session: Session, stale: bool) -> None:
    """List the clients and their rights.

    A certificate is shown as the beginning of its SHA-256 fingerprint.
    """
    parameters = {"stale": stale, "timeout_ms": session.timeout_ms}
    found = session.call(f"{NODE}.ListClients", parameters)["clients"]
    printer = session.printer
    if session.json:
        for each in found:
            printer.json(_as_json(each))
    elif found:
        rows = [[Cell(e["name"]), Cell(_credentials(e)), Cell(_rights(e))] for e in found]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
    else:
        printer.lines(["no client is listed"])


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
    help="It may read and watch keys with this prefix. Can be repeated.",
)
@click.option(
    "--write",
    multiple=True,
    metavar="PREFIX",
    shell_complete=complete_keys,
    help="It may read, watch and change keys with this prefix. Can be repeated.",
)
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="It may use all keys except those under raftd/, use other clients' leases, and compact.",
)
@click.option(
    "--password/--no-password",
    default=None,
    help="Set its password, from a prompt or standard input, or remove it. This ends its tokens.",
)
@click.option(
    "--common-name",
    is_flag=True,
    help="Accept your CA's certificates for NAME, instead of listed ones and beside a password.",
)
@pass_session
def add(
    session: Session,
    /,
    name: str,
    file: str | None,
    read: tuple[str, ...],
    write: tuple[str, ...],
    everything: bool,
    password: bool | None,
    common_name: bool,
) -> None:
    """Admit a client, or replace its rights.

    FILE has its certificate, or several; "-" is standard input. A listed client keeps the
    credentials that you do not give, and its rights if you only set or remove its password. A new
    one without FILE or --password needs a certificate with the common name NAME from your own CA
    (ca_file in [etcd]). If its rights change, its connections are closed.
    """
    keeps_rights = password is not None and not (everything or read or write)
    if everything == bool(read or write) and not keeps_rights:
        raise click.UsageError("Give --read PREFIX, --write PREFIX or both, or else --all.")
    if "" in write:
        raise click.UsageError("The prefix of --write is empty: for all keys, give --all.")
    if password and file == "-":
        raise click.UsageError("Standard input is for the password: give FILE by its name.")
    parameters: dict[str, Any] = {
        "name": name,
        "certificates": None if file is None else _certificates_in(file),
        "all": everything,
        "read": [encoding.wire(os.fsencode(each)) for each in read],
        "write": [encoding.wire(os.fsencode(each)) for each in write],
        "timeout_ms": session.timeout_ms,
    }
    if password is not None:  # a node of raftd 0.2 refuses parameters that it does not know
        parameters["password"] = _read_password(name) if password else ""
    if common_name:
        parameters["common_name"] = True
    answer = session.call(f"{NODE}.AddClient", parameters, changes=True)
    client = answer.pop("client")
    answer["warnings"] += _password_warnings(parameters.get("password", ""))
    for warning in answer["warnings"]:
        _warn(warning)
    if session.json:
        session.printer.json(_as_json(client) | answer)
    else:
        done = "updated" if answer["existed"] else "added"
        session.printer.lines([clean(f"{done} {name} ({_credentials(client)}): {_rights(client)}")])


def _read_password(name: str) -> str:
    """Read a one-line password from a prompt or standard input. The node checks its length."""
    if sys.stdin is not None and sys.stdin.isatty():
        prompt = f"Password for {name} (it is not shown)"
        text: str = click.prompt(prompt, hide_input=True, confirmation_prompt=True, err=True)
    else:
        text = encoding.value("-", None, base64=False).decode("utf-8-sig", "surrogateescape")
        text = text.removesuffix("\n").removesuffix("\r")
    if not text or re.search("[\0\r\n\ud800-\udfff]", text):
        raise Failure("the password must be one line of UTF-8 text, not empty", ExitCode.USAGE)
    return text


def _password_warnings(password: str) -> list[str]:
    """Warn about leading or trailing whitespace, which is usually a copying or scripting error."""
    warning = (
        "the password begins or ends with whitespace, which clients must send too; if that is not"
        " intended, set the password again"
    )
    return [] if password == password.strip() else [warning]


def _certificates_in(file: str) -> str:
    """A key in the same file is not sent."""
    remedy = "give the file NAME.pem that `raftctl clients key NAME` makes"
    return pem_file.read(file, pem.CERTIFICATE, remedy)


@clients.command(examples="raftctl clients remove patroni")
@click.argument("name", shell_complete=complete_clients, callback=_name)
@pass_session
def remove(session: Session, /, name: str) -> None:
    """Lock a client out, and end its connections and tokens.

    Its leases expire, and its other keys stay. Once this command has returned, no node accepts its
    writes or keep-alives. During an upgrade to 0.4.0, a warning lists the members that still may. A
    node that cannot reach the leader serves it old data until the node catches up.
    """
    parameters = {"name": name, "timeout_ms": session.timeout_ms}
    answer = session.call(f"{NODE}.RemoveClient", parameters, changes=True)
    if not answer["existed"]:
        sentence = f'there is no client "{name}": `raftctl clients` lists them'
        raise Failure(sentence, ExitCode.NOT_FOUND)
    warnings = answer.get("warnings", [])  # a node of 0.3.0 has none
    for warning in warnings:
        _warn(warning)
    if session.json:
        session.printer.json({"name": name, "removed": True, "warnings": warnings})
    else:
        session.printer.lines([f"removed {clean(name)}"])


@clients.command(examples=_CA)
@pass_session
def ca(session: Session) -> None:
    """Print the CA file with which clients verify nodes.

    It has one authority for each member. Clients need a new file after a member was added, replaced
    or removed, and after a restore or a recovery.
    """
    answer = session.call(f"{NODE}.ListAuthorities", {"timeout_ms": session.timeout_ms})
    found = [each for each in answer["authorities"] if each.get("certificate")]
    why = "a node makes one when it starts with an https:// address and no cert_file in [etcd]"
    if not found:
        sentence = f"no member has an authority: {why}; with cert_file, clients need your own CA"
        raise Failure(sentence, ExitCode.REFUSED)
    if missing := [each["member"] for each in answer["authorities"] if each not in found]:
        _warn(f"this file has no authority for {', '.join(missing)}: {why}")
    for each in found:
        if session.json:
            session.printer.json(each)
        else:
            session.printer.lines(map(clean, each["certificate"].splitlines()))


def _warn(sentence: str) -> None:
    print(f"raftctl: warning: {clean(sentence)}", file=sys.stderr)


def _credentials(client: dict[str, Any]) -> str:
    found = [each[:16] for each in client["fingerprints"]]
    if client.get("common_name", not found):
        found.append("by common name")
    if client.get("password"):
        found.append("password")
    return ", ".join(found)


def _rights(client: dict[str, Any]) -> str:
    rights = (
        f"{verb} {readable(encoding.from_wire(prefix)) or '(all keys)'}"
        for verb in ("write", "read")
        for prefix in client[verb]
    )
    return "all" if client["all"] else ", ".join(rights) or "none"


def _as_json(client: dict[str, Any]) -> dict[str, Any]:
    """Return a client as JSON. Like keys, prefixes are text if they are UTF-8, and else base64."""
    found = dict(client)
    for verb in ("read", "write"):
        try:
            found[verb] = [encoding.from_wire(each).decode() for each in client[verb]]
        except UnicodeDecodeError:
            found[f"{verb}_base64"] = found.pop(verb)
    return found
