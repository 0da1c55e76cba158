"""Lists the clients that can connect to a restored or recovered cluster."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import click

from raftd.api.auth.client_list import CLIENTS, Client, clients_in
from raftd.state_machine import database
from raftd.state_machine.errors import OSErrors
from raftd.state_machine.kv import reading
from raftd.state_machine.kv.commands import MAX_RANGE, Range
from raftd.state_machine.kv.describe import show


def print_clients(state: Path) -> None:
    """Print the clients that are registered in the state file `state`, if there are any."""
    rows: dict[bytes, bytes] = {}
    with OSErrors(state), closing(database.connect(state)) as connection:
        while items := reading.range_(
            connection.cursor(), Range(CLIENTS, MAX_RANGE, max(rows, default=None)), 0
        ).items:
            rows |= {item.key: item.value for item in items}
    clients = clients_in(rows.items())
    if not clients:
        return
    lines = [
        "These clients can connect, even if they were removed after the data was saved:",
        *client_table(clients),
        "Remove unwanted clients with `raftctl clients remove NAME`. When all members have",
        "joined, update all copies of `raftctl clients ca`, unless [etcd] sets cert_file.",
    ]
    click.echo("\n".join(lines) + "\n")


def client_table(clients: dict[str, Client]) -> list[str]:
    """Return one line per client with its permissions. `clients` must not be empty."""
    width = max(map(len, clients))
    return [
        f"  {name:{width}}  {_rights(client)}{' (password)' if client.password else ''}"
        for name, client in clients.items()
    ]


def _rights(client: Client) -> str:
    rights = [f"write {show(each) if each else '(all keys)'}" for each in client.write]
    rights += [f"read {show(each) if each else '(all keys)'}" for each in client.read]
    return "all" if client.all else ", ".join(rights) or "none"
