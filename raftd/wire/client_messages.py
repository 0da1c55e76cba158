"""Messages that nodes exchange on behalf of clients and administrators.

Those of the algorithm are in raftd.raft.messages. The tag of a request ends with a question mark,
and that of its response with an exclamation mark."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from raftd.raft.changes import MembershipChange
from raftd.raft.configuration import Configuration, Roster
from raftd.raft.messages import Counter

# \Z, not $: a dollar sign lets a final newline through.
NAME = r"^[A-Za-z0-9._-]{1,63}\Z"
Name = Annotated[str, msgspec.Meta(pattern=NAME)]
MAX_FORWARDED = 512
"""The maximum number of commands in one message to the leader. Longer messages are rejected."""

MAX_KEPT_ALIVE = 10_000
"""The maximum number of leases in one message."""


class ForwardRequest(msgspec.Struct, frozen=True, tag="forward?", omit_defaults=True):
    """A follower passes commands of clients (encoded state_machine.Command) to the leader.

    They may enter the log only in this `term`. `run` is the sender's incarnation. In each run, the
    sender numbers its batches. It resends a batch, with the same number, if there is no response.
    """

    term: Counter
    run: Counter
    number: Counter
    commands: Annotated[tuple[bytes, ...], msgspec.Meta(min_length=1, max_length=MAX_FORWARDED)]
    after: Counter = 0
    """The number of a batch that must be in the log before this one."""
    wants_promise: bool = False


class ForwardResponse(msgspec.Struct, frozen=True, tag="forward!", omit_defaults=True):
    """The commands were applied, with these results. Or, if the sender wants that, they are saved
    up to the index `promise` (raftd.raft.promises), and there are no results."""

    results: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_FORWARDED)]
    promise: Counter = 0
    no_space: Annotated[tuple[Counter, ...], msgspec.Meta(max_length=MAX_FORWARDED)] = ()
    """The positions of the commands that were refused for lack of space, and are not in the log.
    Their results are empty."""


class ReadIndexRequest(msgspec.Struct, frozen=True, tag="read?", omit_defaults=True):
    """A follower asks the leader for a read index (thesis 6.4). The last two fields make it the
    witness of its reads (raftd.raft.read_index)."""

    timeout_ms: Counter
    term: Counter = 0
    saved_index: Counter = 0


class ReadIndexResponse(msgspec.Struct, frozen=True, tag="read!"):
    """A read is linearizable once `index` is applied. It is None if the node cannot prove that it
    is the leader."""

    index: Counter | None


class KeepAliveRequest(msgspec.Struct, frozen=True, tag="alive?", omit_defaults=True):
    """Renew these leases for a node's clients: the leader restarts their TTLs. `term` and
    `saved_index` are as in a ReadIndexRequest."""

    ids: Annotated[tuple[Counter, ...], msgspec.Meta(max_length=MAX_KEPT_ALIVE)]
    timeout_ms: Counter
    term: Counter = 0
    saved_index: Counter = 0
    client: str = ""
    entry_revision: Counter | None = None
    """The leader refuses the request unless the entry of the remote `client` has this revision.
    0: there is no entry to check. None: the sender runs 0.7.0, and is below feature level 4."""


class KeepAliveResponse(msgspec.Struct, frozen=True, omit_defaults=True, tag="alive!"):
    """All leases that are not listed were renewed. Those in `gone` no longer exist. Those in
    `closed` can no longer be renewed; each comes with the reason."""

    gone: tuple[Counter, ...]
    closed: tuple[tuple[Counter, str], ...]
    chosen: tuple[tuple[Counter, Counter], ...] = ()
    """Live leases whose id a client has chosen, with their TTLs. The sender may know an earlier
    lease by that id."""


SessionsAction = Literal["renew", "ask", "refuse", "list", "announce"]
Voters = tuple[tuple[tuple[Name, Counter], ...], tuple[tuple[Name, Counter], ...]]
"""The voters and the outgoing voters, each with its name and membership index."""


class RelayedRead(msgspec.Struct, frozen=True):
    """A read index that was requested after the recipient had reported this incarnation."""

    incarnation: Counter
    index: Counter


class SessionsRequest(msgspec.Struct, frozen=True, omit_defaults=True, tag="sessions?"):
    """A request about direct leases (raftd.node.sessions).

    renew       Renew `ids`, with the grace period if `grace` is set.
    ask         Report the ages of `ids`.
    refuse      The same, and never renew them again: a committed entry has closed them.
    list        Only report which of `ids` are lost. Any member responds, however old its state is.
    announce    Renew your own sessions with the grace period, and respond afterwards.
    """

    action: SessionsAction
    applied_index: Counter
    """The sender's. It tells a node that cannot reach the leader that it lags."""
    ids: Annotated[tuple[Counter, ...], msgspec.Meta(max_length=MAX_KEPT_ALIVE)] = ()
    grace: bool = False
    silences_ms: tuple[tuple[Counter, Counter], ...] = ()
    final_ages_ms: tuple[tuple[Counter, int], ...] = ()
    """With "list": lease IDs with their raftd.node.sessions.evidence."""
    relayed_read: RelayedRead | None = None
    """With "list": see raftd.node.sessions.read_relay."""


class SessionsResponse(msgspec.Struct, frozen=True, omit_defaults=True, tag="sessions!"):
    """`voters` are those that the responding node has applied. `lost` lists the leases that it
    does not renew, each with the reason, or with "" if the lease no longer exists."""

    voters: Voters
    applied_index: Counter
    lost: tuple[tuple[Counter, str], ...] = ()
    ages_ms: tuple[int, ...] = ()
    """For "ask" and "refuse": the time since the last renewal of each id. It is negative during a
    grace period."""
    heard_ms: tuple[int | None, ...] = ()
    """For "ask": the ages without the renewal that a voter assumes when it starts. None if there
    has been no other renewal in its `uptime_ms`."""
    uptime_ms: Counter = 0
    silences_ms: tuple[Counter, ...] = ()
    """For "ask": the silence that the voter remembers for each id."""
    final_ages_ms: tuple[int | None, ...] = ()
    """For "refuse": the final age that the voter remembers for each id."""
    starting_incarnation: Counter | None = None
    """For "list": the voter's incarnation, while it waits for its first read."""


class AgeRequest(msgspec.Struct, frozen=True, tag="age?"):
    """Ask how long ago this lease was renewed."""

    id: Counter
    granted: Counter


class AgeResponse(msgspec.Struct, frozen=True, tag="age!"):
    """`age_ms` is None if the leader has not started to time this lease."""

    age_ms: Counter | None


class TransferRequest(msgspec.Struct, frozen=True, tag="transfer?"):
    """Transfer leadership to `target`, or to the best follower if that is None."""

    target: Name | None
    timeout_ms: Counter


class TransferResponse(msgspec.Struct, frozen=True, tag="transfer!"):
    """Contains the name of the new leader."""

    leader: Name


class Handover(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request about a unit whose lock the sender's `lease` has (raftd.node.sessions.handovers).

    ask         Confirm that your host can take over. A drained host needs `allow_drained`.
    release     Record `reason` for the move, and revoke the lease.
    """

    action: Literal["ask", "release"]
    unit: str
    lease: Counter
    reason: str = ""
    allow_drained: bool = False


HandoverResult = Literal["yes", "no", "held"]
"""With "held", the request is refused because an administrator has requested maintenance mode."""


class ReportRequest(msgspec.Struct, frozen=True, tag="report?", omit_defaults=True):
    """Ask a node for a report about itself, or for its `events`. 0.7.0 ignores `compare`."""

    vitals: bool = False
    events: bool = False
    probe: tuple[Name, ...] = ()
    """Members whose response time the recipient measures first: see raftd.node.admin.speeds."""
    padding: bytes = b""
    """Filler that makes a probe large."""
    is_slow: bool = False
    """Set by a follower whose leader responds or commits slowly."""
    handover: Handover | None = None
    room: bool = False
    """Asks for the node's `Room` instead of its report."""
    compare: bool = False
    """Asks the leader to make all members hash their tables: see raftd.node.integrity."""
    puts_index: Counter = 0
    """With `room`, the last entry at which the sender accepted ordinary puts. 0.7.0 ignores this
    field and the next."""
    accepts_puts: bool = False
    """With `room`, whether the sender still accepts them."""


RoomBytes = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]


class Room(msgspec.Struct, frozen=True):
    """A node's disk space for each kind of put (raftd.node.space). It may be negative."""

    applied_index: Counter
    """The last entry that the measurement includes."""
    put_bytes: RoomBytes
    leased_bytes: RoomBytes
    lock_bytes: RoomBytes
    margin_bytes: Counter
    is_tight: bool
    excess_bytes: Counter | None = None
    """By how much the store must shrink to give puts clearly more room. 0.7.0 lacks this field and
    the next."""
    free_bytes: RoomBytes | None = None
    """The free space beyond the least that the node needs to keep working."""


class ReportResponse(msgspec.Struct, frozen=True, tag="report!", omit_defaults=True):
    """`report` is a raftd.node.admin.reports.NodeReport in msgpack, `events` a list of Event."""

    report: bytes
    events: bytes = b""
    handover: HandoverResult = "no"
    room: Room | None = None
    """None if it is unknown, or was not requested."""
    is_failing: bool = False
    """Sent with `room` by a node that cannot save or apply entries. 0.7.0 lacks this field."""


class FetchRequest(msgspec.Struct, frozen=True, tag="fetch?"):
    """Ask the leader for a piece of a snapshot, because this node's state cannot be trusted.

    If `checksum` is empty, the leader first takes a new snapshot.
    """

    checksum: str
    offset: Counter
    size: Counter


class FetchResponse(msgspec.Struct, frozen=True, tag="fetch!"):
    """A piece of the snapshot that the other fields describe."""

    last_included_index: Counter
    last_included_term: Counter
    configuration: Configuration
    size: Counter
    checksum: str
    data: bytes


class MembersRequest(msgspec.Struct, frozen=True, tag="members?"):
    """Change the members, or, with `dry_run`, only report what the change would mean."""

    change: MembershipChange
    dry_run: bool
    force: bool
    timeout_ms: Counter


class MembersResponse(msgspec.Struct, frozen=True, tag="members!"):
    """`report` is a raftd.node.admin.reports.ChangeReport in msgpack."""

    report: bytes


class DrainRequest(msgspec.Struct, frozen=True, tag="drain?"):
    """Ask a node to avoid leadership, or, if `drained` is False, to stop avoiding it."""

    drained: bool
    force: bool
    timeout_ms: Counter


class DrainResponse(msgspec.Struct, frozen=True, tag="drain!"):
    """Confirms a DrainRequest."""


class RosterRequest(msgspec.Struct, frozen=True, tag="roster?"):
    """A node without a leader asks whom to trust. It is sent only if the members have their own
    keys, and a listed certificate is all that the sender needs."""


class RosterResponse(msgspec.Struct, frozen=True, tag="roster!"):
    roster: Roster | None


class CloneRequest(msgspec.Struct, frozen=True, tag="clone?"):
    """Ask which running instance of the data directory `node_id` responds at its address. It
    needs no admission: see raftd.node.peers.clones."""

    node_id: bytes
    incarnation: Counter
    is_passed_on: bool = False


Start = Literal["same", "other", "none"]


class CloneResponse(msgspec.Struct, frozen=True, tag="clone!"):
    """Says whether the instance that asked responds at the address, or another one, or none."""

    start: Start


Failure = Literal["no-quorum", "unknown", "busy", "refused"]


class FailedResponse(msgspec.Struct, frozen=True, tag="failed!"):
    """The request was not carried out. If `failure` is "unknown", it may still be."""

    failure: Failure
    reason: str


class RefusedResponse(msgspec.Struct, frozen=True, tag="refused!"):
    """The recipient rejects this sender: another cluster, a node without its old data, a stranger.

    If `removed_at` is not 0, the sender was a member, but the configuration that was committed at
    this index no longer contains it.
    """

    reason: str
    removed_at: Counter = 0


ClientRequest = (
    ForwardRequest
    | ReadIndexRequest
    | KeepAliveRequest
    | SessionsRequest
    | AgeRequest
    | TransferRequest
    | ReportRequest
    | FetchRequest
    | MembersRequest
    | DrainRequest
)
ClientMessage = (
    ClientRequest
    | ForwardResponse
    | ReadIndexResponse
    | KeepAliveResponse
    | SessionsResponse
    | AgeResponse
    | TransferResponse
    | ReportResponse
    | FetchResponse
    | MembersResponse
    | DrainResponse
    | RosterRequest
    | RosterResponse
    | CloneRequest
    | CloneResponse
    | FailedResponse
    | RefusedResponse
)
