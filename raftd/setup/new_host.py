"""The steps of `raftd join`: `join` returns when the leader has reached the new node.

Each step is idempotent. The key is durable before any member learns of it, and the configuration is
written last, so that systemd never starts a node that has not been admitted.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from typing import NoReturn

import click
import msgspec
import trio

from raftd.config import say, shared
from raftd.config.join import Join
from raftd.errors import CallFailed
from raftd.exit_status import ExitStatus
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.local.files import Files
from raftd.node.keys.keyring import Keyring
from raftd.raft.configuration import Roster
from raftd.setup import example_node, old_data, single_node
from raftd.setup.local_node import LocalNode
from raftd.state_machine import features
from raftd.transport import anonymous
from raftd.transport.errors import Unreachable, WrongCertificate
from raftd.transport.trust import OwnKey
from raftd.wire import address, joining
from raftd.wire.joining import Invitation, JoinRefused, JoinRequest, JoinResponse
from raftd.workloads.keys import ETCD_MEMBERS

LEADER_TIMEOUT = 20.0
"""Seconds to wait for the leader to reach the new node."""
PROMOTION_TIMEOUT = 5.0
"""Seconds to wait for the promotion to voter, so that a following `raftctl status` shows it."""
_USE_RIGHT_HOST = "run `raftd join` there, or use the token for this host"


def join(invitation: Invitation) -> dict[str, object]:
    name = invitation.name
    node = LocalNode(name, invitation.address)
    document, keyring = node.read()
    if document is None:
        node.require_address(_USE_RIGHT_HOST)
        with node.keys() as store:
            key = store.keyring.key or store.keyring.next_key
            if key is None:
                key = store.new_key(name)
                store.save(Keyring(next_key=key))
        answer = _ask(node, invitation, key, has_data=False)
        with node.keys() as store:
            store.save(Keyring(key, time.time_ns() // 1_000_000, roster=answer.roster))
    elif keyring.key is not None and keyring.roster is not None:
        answer = _ask(node, invitation, keyring.key, has_data=True)
        _refresh(node, keyring.roster, answer.roster)
    else:
        if single_node.began_without_address(document) and not single_node.has_address(node):
            node.require_address(_USE_RIGHT_HOST)
        old_data.refuse_token(node)
    members = answer.roster.members
    if document is None or not node.old:
        settings = shared.lacking(answer.settings, node.config)
        more: dict[str, object] = {**settings, "members": dict(members.addresses)}
        if name in members.since:
            more["join"] = str(Join(answer.cluster_id, members.since[name]))
        node.write_configuration(more)
    started = node.start()
    try:
        if started:
            _wait(node, answer.roster)
    finally:
        example_node.warn_if_left(name)
    return {
        "name": name,
        "cluster_id": answer.cluster_id.hex(),
        "configuration": str(node.file),
        "started": started,
        "missing_units": _list_missing(node, {*members.members} - {name}) if started else None,
    }


def _list_missing(node: LocalNode, others: set[str]) -> list[str] | None:
    """Print what the `others` have and this host lacks. Return those services, or None."""
    with closing(NodeConnection()) as connection:
        connection.socket = str(node.config.socket)
        try:
            if not node.config.etcd.listen and others.intersection(below(connection, ETCD_MEMBERS)):
                click.echo(
                    f"Other members have an etcd port, but {node.name} has none. Add an [etcd]"
                    f" table to\n{node.file}, and run `raftctl restart`."
                )
            missing = sorted(
                {*survey.units(connection), *survey.elected(connection)} - Files("").elected()
            )
        except Failure:
            click.echo("To see which services this host should also run, use `raftctl units`.")
            return None
    if missing:
        click.echo(_printable(f"These services are not set up on this host: {', '.join(missing)}"))
    click.echo("To copy a host's services, jobs and timers, run `ssh HOST raftctl setup | sh`.")
    return missing


def _ask(node: LocalNode, invitation: Invitation, key: OwnKey, *, has_data: bool) -> JoinResponse:
    """Send the join request to each member in turn, until one gives a final response."""
    request = joining.encode(
        JoinRequest(node.name, invitation.secret, key.certificate, features.SUPPORTED, has_data)
    )
    reasons: list[str] = []
    refusals: dict[str, str] = {}
    for contact in invitation.contacts:
        try:
            data = trio.run(anonymous.call, contact.address, contact.fingerprints, request)
        except WrongCertificate:
            reasons.append(
                f"{contact.address} has a key that does not match the token; if the token is old,"
                f" run `raftctl members token {node.name}` on a member"
            )
            continue
        except Unreachable as error:
            reasons.append(f"{contact.address}: {error}")
            continue
        match answer := joining.decode(data):
            case JoinResponse():
                return answer
            case JoinRefused("old-data"):
                old_data.refuse_token(node)
            case JoinRefused("refused", reason):
                say.fail(_printable(reason), ExitStatus.CONFIGURATION)
            case JoinRefused(kind, reason):
                refusals[kind] = _printable(reason)
                reasons.append(f"{contact.address}: {refusals[kind]}")
            case _:
                reasons.append(f"{contact.address}: cannot decode the response; upgrade this host")
    return _give_up(node.name, refusals, reasons)


def _give_up(name: str, refusals: dict[str, str], reasons: list[str]) -> NoReturn:
    if refusals.keys() == {"unknown"}:
        say.fail(refusals["unknown"], ExitStatus.CONFIGURATION)
    advice = (
        f"no member can admit {name} now; check the reasons below and `raftctl status` on a member,"
        " then run `raftd join` again with the same token"
    )
    say.fail("\n  ".join([advice, *reasons]), ExitStatus.TRY_AGAIN)


def _refresh(node: LocalNode, old: Roster, new: Roster) -> None:
    """Stop the node and save the other members' current certificates, if they have changed."""
    if new.index <= old.index or new.members.keys == old.members.keys:
        return
    node.stop()
    with node.keys() as store:
        saved = store.keyring.roster
        if saved is None or saved.index < new.index:
            store.save(msgspec.structs.replace(store.keyring, roster=new))
    click.echo(f"{node.name} now knows the certificates of {', '.join(new.members.joined)}")


def _wait(node: LocalNode, roster: Roster) -> None:
    members = roster.members
    name = node.name
    if _role(node, {"learner", "follower", "leader"}, LEADER_TIMEOUT) is None:
        own = address.parse(node.config.advertise)
        say.fail(
            f"{name} was admitted and is running, but no leader has reached it; check that the"
            f" other hosts can connect to TCP port {own.port} of {own.host}, and run"
            " `raftctl status` on one of them",
            ExitStatus.TRY_AGAIN,
        )
    missing = [each for each in members.promotions if not members.has_joined(each)]
    if name not in (*members.promotions, *members.voters):
        click.echo(f"{name} has joined as a learner.")
    elif missing and len(members.voters) == 1 == len(members.promotions) - len(missing):
        click.echo(f"{name} has joined. It becomes a voter when {' or '.join(missing)} has joined.")
    elif _role(node, {"follower", "leader"}, PROMOTION_TIMEOUT):
        click.echo(f"{name} has joined as a voter.")
    else:
        click.echo(f"{name} has joined. `raftctl status` shows when it is a voter.")


def _role(node: LocalNode, wanted: set[str], timeout: float) -> str | None:
    """Wait until the node follows a leader in one of these roles."""
    end = time.monotonic() + timeout
    while time.monotonic() < end:
        with suppress(CallFailed):
            status = node.status()
            if status.leader and status.role in wanted and not status.joint:
                return status.role
        time.sleep(0.1)
    return None


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, text))
