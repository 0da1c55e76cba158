"""`grow` turns a single node without an address into the first node of a cluster, with its data.

1. Start the node as a single node.
2. Commit its address.
3. Let it generate its own key.
4. Write the address into its configuration, which a node without a key could not start with.
5. Restart the node, so that it listens, and enable it.
6. Add the other members.

The node can start after every step, and its own state shows which steps remain. Running the command
again therefore resumes it after an interruption or a reboot.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Mapping

import click

import raftd
from raftd.client.calls import Call
from raftd.client.errors import CallError, NoDaemon
from raftd.config import say
from raftd.errors import CallFailed
from raftd.exit_status import ExitStatus
from raftd.ha.cluster import members_calls
from raftd.ha.cluster.members_calls import ChangeOutcome, ChangeRequest
from raftd.setup import hosts, old_data
from raftd.setup.local_node import LocalNode
from raftd.storage.directory import NodeDocument

STEP_TIMEOUT_S = 20.0
USE_MEMBERS = "To keep that data, change the node's cluster with `raftctl members` instead."


def began_without_address(document: NodeDocument) -> bool:
    """Return whether the data directory was created for a single node without an address."""
    name = document.identity.name
    initial = document.initial
    return initial.members == (name,) and not initial.addresses.get(name)


def has_address(node: LocalNode) -> bool:
    """Return whether the node's existing configuration file has an address or other members."""
    return node.old.get("members") not in (None, {node.name: ""})


def grow(node: LocalNode, members: dict[str, str], *, force: bool) -> None:
    """Perform the remaining steps. The caller creates the tokens. Exits on an error."""
    try:
        _validate(node, members)
        if not force and not _has_key(node):
            old_data.refuse_second_cluster(node, members)
        _start(node)
        current = _addresses(node)
        _require_subset(node, current, members)
        if not _has_key(node):
            _wait(lambda: node.status().reason)
            request = ChangeRequest("set_address", node.name, address=members[node.name])
            _change(node, members_calls.change(request))
            node.do(members_calls.renew_keys(first=True))
            _wait(lambda: None if _has_key(node) else "it has not generated its key")
        _configure(node)
        if not _is_listening(node):
            _restart(node)
        if node.unit.exists():
            node.start()
        _, keyring = node.read()
        # Once a host has joined, the setup is over, and a missing member was removed on purpose.
        if keyring.roster is not None and keyring.roster.members.joined == (node.name,):
            for name, url in members.items():
                if name not in current:
                    _change(node, members_calls.invite(ChangeRequest("add", name, address=url)))
    except CallFailed as error:
        reason = error.parameters.get("reason", error) if isinstance(error, CallError) else error
        say.fail(
            f"cannot grow {node.name} into a cluster: {reason}\n  Its data is kept. Check"
            " `raftctl status`, and then run this command again.",
            ExitStatus.TRY_AGAIN,
        )
    click.echo(f"{node.name} has kept its data, which is copied to each host that joins.")


def _validate(node: LocalNode, members: dict[str, str]) -> None:
    """Exit on every error that can be found without starting or changing the node."""
    _, keyring = node.read()
    if (has_address(node) or node.old.get("own_keys")) and not _has_key(node):
        old_data.refuse(node, USE_MEMBERS)
    try:
        _require_subset(node, _addresses(node), members)
        if _is_listening(node):
            return
    except NoDaemon:
        if keyring.roster is not None:
            _require_subset(node, keyring.roster.members.addresses, members)
    node.require_address(hosts.USE_FIRST_HOST)


def _require_subset(node: LocalNode, current: Mapping[str, str], wanted: dict[str, str]) -> None:
    """Exit unless an earlier run of the same command could have left the `current` members."""
    if current == {node.name: ""}:
        return
    if not current.items() <= wanted.items() or (len(current) > 1 and not _has_key(node)):
        listed = " ".join(f"{name}={url}" for name, url in current.items())
        say.fail(
            f"{node.name} already belongs to a cluster with these members: {listed}\n  To resume"
            " an interrupted setup, list them with the same addresses. To change them, use"
            " `raftctl members`.",
            ExitStatus.USAGE,
        )


def _start(node: LocalNode) -> None:
    """Make sure that the node is running. Before it changes, it must run the installed release."""
    has_key = _has_key(node)
    try:
        members = node.status().members
    except NoDaemon:
        pass
    else:
        if has_key or members[0].version == raftd.__version__:
            return
    if has_key:
        _configure(node)
    else:
        node.write_single_configuration()
    _restart(node)


def _configure(node: LocalNode) -> None:
    if not (node.old.get("own_keys") and has_address(node)):
        node.write_configuration({})


def _restart(node: LocalNode) -> None:
    if not node.unit.exists():
        say.fail(
            f"{node.name} is not a systemd service; stop it if it is running, start it with `raftd"
            f" run --config {shlex.quote(str(node.file))}`, and then run this command again",
            ExitStatus.TRY_AGAIN,
        )
    node.unit.run("restart")


def _addresses(node: LocalNode) -> dict[str, str]:
    return {member.name: member.address for member in node.status().members}


def _has_key(node: LocalNode) -> bool:
    """Return whether the node has saved its key, and needs no CA at its next start."""
    _, keyring = node.read()
    return bool(keyring.key and keyring.roster and not keyring.roster.members.with_authority)


def _is_listening(node: LocalNode) -> bool:
    """Return whether the running node accepts other nodes. Only then does it assess an addition."""
    if not _has_key(node):
        return False
    trial = ChangeRequest("add", node.name, address=node.config.advertise, dry_run=True)
    try:
        node.do(members_calls.invite(trial))
    except CallError as error:
        if not error.name.endswith(".Refused"):
            raise
        return False
    return True


def _change(node: LocalNode, call: Call[ChangeOutcome]) -> None:
    """Make a membership change, unless it has been made. Raises CallFailed."""
    report = node.do(call).report
    if report.index is None and not report.already:
        raise CallFailed(report.refused)


def _wait(obstacle: Callable[[], str | None]) -> None:
    """Wait until `obstacle` returns None. Raises CallFailed with its last result."""
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while (reason := obstacle()) is not None:
        if time.monotonic() >= deadline:
            raise CallFailed(reason)
        time.sleep(0.05)
