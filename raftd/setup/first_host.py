"""`raftd init --tokens`: `found` starts the first node, and returns tokens for the others."""

from __future__ import annotations

import time

import click

from raftd.client.errors import CallError
from raftd.config import say
from raftd.errors import CallFailed
from raftd.exit_status import ExitStatus
from raftd.ha.cluster import members_calls
from raftd.node.keys import tokens
from raftd.setup import example_node, hosts, old_data, single_node
from raftd.setup.local_node import LocalNode
from raftd.setup.output import say_tokens


def found(members: dict[str, str], *, force: bool) -> dict[str, object]:
    """Start the first of `members` on this host, and print tokens for the others.

    A single node keeps its data. Running this again creates new tokens. Returns the result for
    `-o json`."""
    name, url = next(iter(members.items()))
    node = LocalNode(name, url)
    document, keyring = node.read()
    if document is None:
        node.require_address(hosts.USE_FIRST_HOST)
        if not force:
            example_node.refuse_another_name(members)
            old_data.refuse_second_cluster(node, members)
        if "members" in node.old and not node.old.get("own_keys") and not force:
            say.fail(
                f"{node.file} belongs to another cluster; use --force to replace it, unless that"
                " cluster is still in use",
                ExitStatus.USAGE,
            )
        with node.keys() as store:
            now_ms = time.time_ns() // 1_000_000
            _, keyring, invited = tokens.found(name, store.new_key(name), members, now_ms)
            store.save(keyring)
        node.write_configuration({})
        node.start()
    elif keyring.key and document.initial.keys and document.initial.addresses == members:
        if not node.old:
            node.write_configuration({})
        node.start()
        invited = _new_tokens(node, list(members)[1:])
    elif single_node.began_without_address(document):
        single_node.grow(node, members, force=force)
        invited = _new_tokens(node, list(members)[1:])
    else:
        old_data.refuse(node, single_node.USE_MEMBERS)
    if len(members) % 2 == 0:
        say.warning(f"{len(members)} nodes tolerate no more failures than {len(members) - 1}")
    for line in hosts.unknown(members):
        say.warning(line)
    say_tokens(invited)
    example_node.warn_if_left(name)
    return {"name": name, "configuration": str(node.file), "tokens": invited}


def _new_tokens(node: LocalNode, names: list[str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for name in names:
        try:
            answer = node.do(members_calls.new_token(name))
        except CallFailed as error:
            if isinstance(error, CallError) and error.name.endswith(".NoSuchMember"):
                click.echo(f"{name} was removed or never added; see `raftctl members add --help`")
                continue
            say.fail(f"{node.name} cannot create a token for {name}: {error}", ExitStatus.TRY_AGAIN)
        if answer.joined:
            click.echo(f"{name} has joined")
        else:
            found[name] = answer.token
    return found
