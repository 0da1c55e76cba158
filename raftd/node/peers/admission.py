"""Decides which messages this node accepts, and remembers the members that it has met.

Every message has the cluster's id, the id of the sender's data directory, and its incarnation,
which is new at every start. This node saves the id with the first message of a member. If the
member comes back with another id, its disk was wiped. It may have forgotten votes and entries, so
it is refused. An older incarnation is refused, too, and another one of the same start: that is an
old message, or an old copy of the directory. But a copy made after the last start that this node
knows looks like a restart. Only the log can show the difference (raftd.raft.append_entries).

An id begins with the index of the entry that admitted the member. If this node knows that a member
was removed, it tells the member, unless it follows that member as its leader.

Requests for clients are answered only for members. The algorithm's requests may also come from a
newcomer, which was admitted after the last entry that this node has: it may need this node's vote.
Because any caller can claim to be a newcomer, this node accepts a newcomer only if it is not the
leader and has no contact with a leader. A newcomer replaces a known member only if the log confirms
the replacement.

If this node is the only voter, nobody can be admitted without it, so it accepts no newcomer. There
is one exception: a newcomer that knows this node's id, which is told only to members. In that case,
this node runs on an old copy of its data directory, from before the others were admitted, and must
not continue alone.
"""

from __future__ import annotations

import math
from typing import NoReturn

import trio

from raftd.node.core import Core
from raftd.raft.messages import Request, Response
from raftd.storage import cluster_id
from raftd.storage.disk import DiskFull, PeerIdentity, membership_index, starts
from raftd.wire.client_messages import ClientRequest, ReportRequest
from raftd.wire.codec import Envelope

_REMEDIES = "restore the correct directory, or remove the member and add it again"
TWO_CLUSTERS = 'follow "There are two clusters" in troubleshooting/runbooks.md in raftd\'s manual'
OTHER_CLUSTER = "belongs to another cluster"
"""Nodes of all releases send this phrase in refusals, and the diagnosis looks for it."""
MAX_TERMS_AHEAD = 1 << 32
"""A gap this large would take one election per second for more than a century."""
MAX_PEERS = 256
"""Once this many peers are known, only members are added, because anybody can invent names."""
UNSAVED_S = 10.0
"""How long a full disk is reported after it has prevented the saving of an identity."""


class NotAdmitted(Exception):
    """This node refuses the message; the text says why."""


class OtherIdExpected(NotAdmitted):
    """The sender knows this node by another id."""


class Replaced(OtherIdExpected):
    """The sender knows a newer member with this node's name, admitted by the entry `since`."""

    def __init__(self, reason: str, since: int) -> None:
        super().__init__(reason)
        self.since = since


class Removed(NotAdmitted):
    """The sender is no longer a member."""


class Unknown(NotAdmitted):
    """This node does not know the sender as a member. Its log may be too old."""


class NotSaved(Exception):
    """The sender is acceptable, but this node's disk has not saved its identity in time."""


class Admission:
    def __init__(self, core: Core) -> None:
        self._disk = core.disk
        self._state = core.state
        self._scheduler = core.scheduler
        self._health = core.health
        self._remembering = trio.Lock()
        self._newcomer = b""
        """The id of the last newcomer that was accepted. It stays accepted if it is elected."""
        self._unsaved = ""
        self._unsaved_until = -math.inf

    @property
    def unsaved_identity(self) -> str | None:
        """Why this node ignores a member, if its disk is too full to remember that member."""
        return self._unsaved if trio.current_time() < self._unsaved_until else None

    def met(self, name: str) -> PeerIdentity | None:
        """Return the identity of the member that has this name now, if this node has met it."""
        known = self._disk.known_peers.get(name)
        if known is not None and self._state.counts(name, known.membership_index):
            return known
        return None

    def admits(self, envelope: Envelope, expected: str) -> bool:
        """Return whether the sender is known. If it is not, call `remember` first.

        Raises NotAdmitted unless the sender is `expected`, and the member that it claims to be."""
        self._check(envelope, expected)
        sender = envelope.sender
        known = self._disk.known_peers.get(sender)
        if known is None:
            if self._is_full and not self._state.has(sender):
                raise NotAdmitted(
                    f"{sender} is not a member, and too many unknown nodes have already connected"
                )
            return False
        if envelope.node_id == known.node_id and envelope.incarnation == known.incarnation:
            return True
        if _is_newer(envelope, known):
            return not self._replaces(envelope, known)
        if envelope.node_id != known.node_id:
            raise NotAdmitted(
                f"{sender} returned with a different node ID, so its data directory was wiped:"
                f" {_REMEDIES}"
            )
        raise NotAdmitted(f"{sender} was started on an old copy of its data directory: {_REMEDIES}")

    async def remember(self, envelope: Envelope, deadline: float) -> None:
        """Save the sender's identity. The message may have no effect before that.

        Raises DiskFull, or NotSaved at `deadline`. A write that has begun continues."""
        saved = self._scheduler.in_task(self._save, envelope, deadline, failures=(DiskFull,))
        with trio.move_on_at(deadline):
            if await saved:
                return
        raise NotSaved("the disk is too slow")

    async def _save(self, envelope: Envelope, deadline: float) -> bool:
        """Return False if an earlier write has not finished by `deadline`."""
        with trio.move_on_at(deadline):
            async with self._remembering:
                known = self._disk.known_peers.get(envelope.sender)
                if known is None or self._replaces(envelope, known):
                    await self._write(envelope.sender, envelope.node_id, envelope.incarnation)
                return True
        return False

    async def _write(self, name: str, node_id: bytes, incarnation: int) -> None:
        self._health.identity_save_began = trio.current_time()
        try:
            await self._scheduler.in_thread(self._disk.remember_peer, name, node_id, incarnation)
        except DiskFull as error:
            self._unsaved = (
                f"disk full: the node cannot replicate or vote with {name} until it has saved"
                f" that member's identity: {error}"
            )
            self._unsaved_until = trio.current_time() + UNSAVED_S
            raise
        else:
            self._unsaved_until = -math.inf
        finally:
            self._health.identity_save_began = math.inf

    def _check(self, envelope: Envelope, expected: str) -> None:
        """Run the checks that do not depend on remembered peers. Raises NotAdmitted."""
        own, sender = self._disk.identity, envelope.sender
        if sender != expected:
            raise NotAdmitted(
                f"{sender} responds at the address of {expected}: check the addresses of both nodes"
            )
        if envelope.cluster_id != own.cluster_id:
            if different := cluster_id.difference(own.cluster_id, envelope.cluster_id):
                raise NotAdmitted(
                    f"{own.name} and {sender} {different}: keep the nodes that have a leader, and"
                    " restore the others again in the same way"
                )
            raise NotAdmitted(
                f"{sender} {OTHER_CLUSTER}: compare [members], and the cluster ID in"
                " `raftctl status`, on both nodes"
            )
        if envelope.recipient != own.name:
            raise NotAdmitted(
                f"{sender} expects {envelope.recipient} at this address, not {own.name}: check the"
                " addresses"
            )
        if sender == own.name:
            raise NotAdmitted(f"another node is also named {sender}: give each node a unique name")
        if envelope.recipient_id not in {b"", own.node_id}:
            self._check_own_id(sender, membership_index(envelope.recipient_id))
        self._check_membership(envelope)
        self._check_term(envelope)

    @property
    def _is_full(self) -> bool:
        return len(self._disk.known_peers) >= MAX_PEERS

    def _replaces(self, envelope: Envelope, known: PeerIdentity) -> bool:
        """Return whether to remember the sender instead of the known peer with this name."""
        if not _is_newer(envelope, known):
            return False
        since = membership_index(envelope.node_id)
        return envelope.node_id == known.node_id or self._state.counts(envelope.sender, since)

    def _check_own_id(self, sender: str, known_since: int) -> None:
        """Raise OtherIdExpected unless the sender knows an older member with this name. In that
        case it has not heard of this node yet, and learns its id from the response."""
        own = self._disk.identity
        if known_since == own.membership_index:
            raise OtherIdExpected(
                f"{sender} knows {own.name} by a different node ID, so this data directory was"
                f" wiped: {_REMEDIES}"
            )
        if known_since > own.membership_index:
            raise Replaced(
                f"{sender} knows a newer {own.name}, which was added in entry {known_since}: this"
                " node was replaced",
                known_since,
            )

    def _check_membership(self, envelope: Envelope) -> None:
        """Check that the sender's membership allows this message. Raises NotAdmitted, Removed,
        Unknown."""
        state, message = self._state, envelope.message
        sender, since = envelope.sender, membership_index(envelope.node_id)
        if isinstance(message, Response):
            if not state.counts(sender, since):
                raise NotAdmitted(
                    f"the responding {sender} was added in entry {since}, and is not the member"
                    " that this node knows by that name"
                )
            return
        is_removed = state.has_removed(sender, since)
        if is_removed and state.leader != sender:
            raise Removed(f"{sender} was removed from this cluster")
        if isinstance(message, Request):
            if not is_removed and not state.knows(sender, since):
                self._check_newcomer(envelope)
        elif isinstance(message, ClientRequest):
            members = state.configuration
            # A new node does not know the members yet, and answers only requests for its status.
            is_new = not members.members and isinstance(message, ReportRequest)
            if not is_new and not members.is_member(sender, since):
                self._refuse_unknown(sender)

    def _check_newcomer(self, envelope: Envelope) -> None:
        """Accept or refuse a request of the algorithm from a newcomer. Raises NotAdmitted."""
        state = self._state
        if state.is_only_voter:
            is_heard = envelope.recipient_id == self._disk.identity.node_id
        else:
            follows = state.leader == envelope.sender and self._newcomer == envelope.node_id
            is_heard = follows or not state.has_leader(trio.current_time())
        if not is_heard:
            self._refuse_unknown(envelope.sender)
        self._newcomer = envelope.node_id

    def _refuse_unknown(self, sender: str) -> NoReturn:
        """Refuse a non-member: with NotAdmitted on the only voter, and otherwise with Unknown."""
        own = self._disk.identity.name
        if self._state.is_only_voter:
            raise NotAdmitted(f"{sender} is not a member: {own}, the only voter, has not added it")
        raise Unknown(f"{own} does not know {sender} as a member")

    def may_know(self, envelope: Envelope) -> bool:
        """Return whether the response to a refused request may reveal this node's identity."""
        own, state = self._disk.identity, self._state
        return envelope.cluster_id == own.cluster_id and (
            not state.is_only_voter
            or state.has(envelope.sender)
            or envelope.recipient_id == own.node_id
        )

    def _check_term(self, envelope: Envelope) -> None:
        """Refuse impossible terms, because after the highest one nobody could be elected."""
        term = getattr(envelope.message, "term", 0)
        own = self._state.current_term
        if term > own + MAX_TERMS_AHEAD:
            raise NotAdmitted(
                f"{envelope.sender} sent the impossible term {term} (the current term is {own}):"
                " its message is corrupt or forged"
            )


def _is_newer(envelope: Envelope, known: PeerIdentity) -> bool:
    """Return whether the sender was started or admitted after the known peer with its name."""
    since = membership_index(envelope.node_id)
    if envelope.node_id == known.node_id:
        return starts(envelope.incarnation) > starts(known.incarnation)
    return since > known.membership_index
