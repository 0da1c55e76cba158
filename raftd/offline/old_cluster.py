"""Keeps `raftd recover` and `raftd restore` from creating a second cluster beside a working one.

`refuse_if_running` looks for the old cluster now. `begin_state` records its voters in the new
state, so that the new nodes keep looking (raftd.node.admin.old_cluster).
"""

from __future__ import annotations

import sqlite3
from pathlib import Path

import click
import msgspec
import trio

from raftd.config import credentials, say
from raftd.config.config import Config
from raftd.exit_status import ExitStatus
from raftd.node.peers import old_voters
from raftd.node.peers.old_voters import OldVoters, Survey
from raftd.offline import lost_leases
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine import database
from raftd.state_machine.kv import leases
from raftd.state_machine.kv.changes import Changes
from raftd.state_machine.kv.commands import Put
from raftd.state_machine.state_machine import Committed
from raftd.transport.errors import Unreachable
from raftd.transport.transport import Transport
from raftd.wire import codec
from raftd.wire.client_messages import CloneRequest
from raftd.workloads.keys import OLD_VOTERS

FORCE = click.option(
    "--force",
    is_flag=True,
    help="Continue even if a majority of the old cluster's voters responds. The new cluster still "
    "starts no services while they respond.",
)
_MAX_RESPONSE_BYTES = 64 << 10
_NO_NODE_ID = bytes(codec.ID_BYTES)


class NewCluster(msgspec.Struct, frozen=True):
    """A cluster that other hosts have been restored into, and whose nodes may already run."""

    config: Config
    """This node's configuration, which has the credentials to call them."""
    cluster_id: bytes


def refuse_if_running(voters: OldVoters, new: NewCluster | None = None) -> None:
    """Exit if a majority of the old voters responds. The nodes of `new` do not count."""
    if not voters.can_form_majority():
        return
    running = trio.run(old_voters.survey, voters.addresses, None).running
    if new is not None and voters.is_majority(running):
        # Only this step needs the certificates, which a new host may not have yet.
        running = trio.run(_survey_as_member, voters, new).running
    if voters.is_majority(running):
        say.fail(
            "nothing was changed, because a majority of the old cluster's voters still responds"
            f" ({voters.describe(running)}), and a service could run in both clusters"
            " (split-brain). Run `raftctl status` on those hosts. If their cluster works, keep it,"
            ' and follow "Replace a failed node" in operations/members.md in raftd\'s manual.'
            " Otherwise, stop their nodes with `systemctl stop raftd@NODE`, and run this command"
            " again. To create a second cluster anyway, add --force",
            ExitStatus.USAGE,
        )


async def _survey_as_member(voters: OldVoters, new: NewCluster) -> Survey:
    """Ask the responding nodes whether they belong to `new`. Raises CredentialsError."""
    config = new.config
    own = None if config.tls is None else credentials.load(config.tls, config.name)

    async def is_ours(name: str, url: str) -> bool:
        message = CloneRequest(_NO_NODE_ID, 0, is_passed_on=True)
        request = codec.Envelope(new.cluster_id, config.name, _NO_NODE_ID, 0, name, message)
        data = await transport.call_at(name, url, codec.encode(request), old_voters.TIMEOUT_S)
        try:
            response = codec.decode(data)
        except codec.DecodeError as error:
            raise Unreachable(str(error)) from error
        return old_voters.is_from_cluster(response, new.cluster_id)

    async with Scheduler().open() as scheduler:
        transport = Transport(
            scheduler,
            "",
            max_message_bytes=_MAX_RESPONSE_BYTES,
            credentials=own,
            allow_plaintext=config.allow_plaintext,
        )
        return await old_voters.survey(voters.addresses, is_ours)


def begin_state(path: Path, first_index: int, date_ms: int | None, voters: OldVoters) -> None:
    """Turn the copied state at `path` into the initial state of the new cluster.

    If the old voters cannot form a majority, a record from an earlier recovery stays in effect."""

    def prepare(cursor: sqlite3.Cursor, index: int) -> None:
        if voters.can_form_majority():
            # `reset_all` uses one revision for each lease, immediately before the first index.
            (lease_count,) = cursor.execute("SELECT count(*) FROM leases").fetchone()
            time_ms = date_ms or index // leases.INDEXES_PER_MS
            entry = Committed(index - lease_count - 1, 0, time_ms, None)
            value = msgspec.json.encode(voters, order="sorted")
            Changes().put(cursor, entry, 0, Put(OLD_VOTERS.encode(), value))
        for line in lost_leases.describe(cursor):
            click.echo(line)
        leases.reset_all(cursor, index, date_ms)

    database.begin_at(path, first_index, prepare)
