"""Exchanges messages with the other members: `Peers.call` and `Peers.handle`.

Each message is in an envelope that identifies its sender. raftd.node.peers.admission decides
whether this node accepts it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from functools import partial

import msgspec
import trio

from raftd.config.credentials import CredentialsError
from raftd.errors import Refused
from raftd.findings import Fact
from raftd.journal import events
from raftd.node.core import Core
from raftd.node.keys.keyring import KeyStore
from raftd.node.keys.trusted import Trusted
from raftd.node.peers.admission import (
    TWO_CLUSTERS,
    Admission,
    NotAdmitted,
    NotSaved,
    OtherIdExpected,
    Removed,
    Replaced,
    Unknown,
)
from raftd.node.peers.clones import Clones
from raftd.node.peers.network import Network
from raftd.node.peers.routes import Routes
from raftd.node.peers.tracing import trace
from raftd.raft.messages import AppendEntriesRequest, Message
from raftd.scheduler.future import Future
from raftd.storage.disk import DiskFull, PeerIdentity
from raftd.transport.transport import Unreachable
from raftd.transport.trust import VerifiedPeer
from raftd.wire import codec
from raftd.wire.client_messages import (
    ClientMessage,
    CloneRequest,
    FailedResponse,
    RefusedResponse,
    ReportRequest,
    ReportResponse,
    SessionsRequest,
    SessionsResponse,
)
from raftd.wire.codec import DecodeError, Envelope

_NOBODY = bytes(16)
MAX_WARNINGS = 10
"""How many refusals are logged in a minute, for each member and for all other senders together."""
FOREIGN_CALL_S = 30.0
"""How long a request from another cluster is reported."""
OCCUPIED = "has not joined, but a node that is not in this cluster is running at its address"

AnyMessage = Message | ClientMessage
Handler = Callable[[str, AnyMessage], Future[AnyMessage | None]]

log = logging.getLogger("raftd.transport")


class PeerRefused(Exception):
    """The peer responds, but refuses this node. The message is the peer's reason."""


class Peers:
    """`call` sends a message and returns the response; `handle` responds to other nodes."""

    def __init__(self, core: Core, network: Network, keys: KeyStore) -> None:
        self.trusted = Trusted(core, keys, network)
        self._network = network
        self.open_spare, self.has_spare = network.open_spare, network.has_spare
        network.on_peer_exit = core.raft.peer_exited
        self._raft = core.raft
        self._state = core.state
        self._disk = core.disk
        self._scheduler = core.scheduler
        self._admission = Admission(core)
        self.routes = Routes(network)
        self.clones = Clones(core, self.routes, self.call_unadmitted)
        self._warned: dict[str, set[str]] = {}
        """The warnings logged in this minute, by member, or under "" for all other senders."""
        self._warned_since = trio.current_time()
        self.refused: dict[str, str] = {}
        """Members whose messages this node refuses, and why."""
        self.refused_by: dict[str, str] = {}
        """Members that refuse this node, and why."""
        self.occupied: set[str] = set()
        """Members that had not joined when another node was last seen at their address."""
        self.heard: dict[str, float] = {}
        """When each member last sent a message, in trio's seconds."""
        self.called: dict[str, float] = {}
        """When each member last sent a request. A firewall may let only its responses through."""
        self.rejections = 0
        """How many messages were refused since the start."""
        self._foreign_call: tuple[str, float] | None = None
        """The sender and time of the last request from a non-member with another cluster ID."""

    def facts(self) -> Iterator[Fact]:
        """Report outdated addresses, duplicated members, and calls from another cluster."""
        yield from self._foreign_facts()
        yield from self.routes.facts()
        yield from self.clones.duplicates.facts()

    def _foreign_facts(self) -> Iterator[Fact]:
        if self._foreign_call is None:
            return
        sender, time = self._foreign_call
        if trio.current_time() - time > FOREIGN_CALL_S:
            return
        cause = (
            f"{sender} belongs to another cluster, but counts this node as a member. There are two"
            " clusters, and services can run in both (split-brain). Before you stop any node,"
            f" {TWO_CLUSTERS}"
        )
        yield Fact("member-warning", cause, never_muted=True)

    def forget(self, name: str) -> None:
        """Forget a member that was removed, or replaced by another one with its name."""
        self.routes.remove(name)
        for of in (self.refused, self.refused_by):
            of.pop(name, None)
        self.heard.pop(name, None)
        self.called.pop(name, None)

    def trouble_with(self, name: str) -> str | None:
        """Return why this node cannot connect to the member, if that is known."""
        if not self._state.configuration.has_joined(name):
            if name in self.occupied:
                return OCCUPIED
            return (
                f"has not joined: run `raftd join` on that host; `raftctl members token {name}`"
                " prints a new token"
            )
        trouble = self._network.trouble_with(name)
        route = self.routes.get(name)
        if trouble and route is not None and route.both_fail:
            # This comes first, because nodes parse the end of the text (raftd.transport.troubles).
            own = self._state.name
            return f"{route.configured} (from the file of {own}) also fails; {trouble}"
        return trouble

    def refuse_revoked(self, revoked: str) -> None:
        """Use the cluster's list of revoked certificates, unless it is empty."""
        if revoked:
            self._network.refuse_revoked(revoked)

    async def check_revoked(self, revoked: str) -> None:
        """Raise Refused if members could not use this list, or if it would lock members out."""
        try:
            await self._network.check_revoked(revoked)
        except CredentialsError as error:
            raise Refused(str(error)) from error

    @property
    def unsaved_identity(self) -> str | None:
        """Why this node ignores a member, if its disk is too full to remember that member."""
        return self._admission.unsaved_identity

    def has_met(self, name: str) -> bool:
        """Return whether this node knows the ID of the member that currently has this name."""
        return self._admission.met(name) is not None

    def identity_of(self, name: str) -> PeerIdentity | None:
        """Return the identity of the member with this name, if this node has met it."""
        return self._admission.met(name)

    def call(
        self,
        peer: str,
        message: AnyMessage,
        timeout: float,
        *,
        bulk: bool = False,
        spare: bool = False,
    ) -> Future[AnyMessage]:
        """Send a message and return the response. Fails with Unreachable or PeerRefused, at the
        latest after `timeout` seconds. Set `bulk` for large messages, so that they do not delay
        others, and `spare` to use the connection from `open_spare`."""
        if not self.clones.may_call(peer):
            return self._scheduler.in_task(
                self._call_later, peer, message, timeout, bulk, failures=(Unreachable, PeerRefused)
            )
        answer: Future[AnyMessage] = Future()
        deadline = trio.current_time() + timeout

        def arrived(carried: Future[bytes]) -> None:
            try:
                envelope = codec.decode(carried.result())
            except Unreachable as error:
                answer.fail(error)
            except DecodeError as error:
                self._refuse(peer, str(error))
                answer.fail(Unreachable(str(error)))
            else:
                trace("from", peer, envelope.message)
                if not self.trusted.vouches_for_answer(peer, envelope):
                    answer.fail(Unreachable(f"{peer} presented the certificate of another member"))
                elif self._is_known(envelope, peer):
                    self.refused_by.pop(peer, None)
                    answer.set(envelope.message)
                else:
                    check = partial(self._check_answer, peer, envelope, deadline)
                    failures = Unreachable, PeerRefused
                    self._scheduler.in_task(check, failures=failures).when_done(answer.follow)

        if isinstance(message, AppendEntriesRequest):
            # After an outage, a suspended holder has only a second to receive the entries that it
            # has missed. TCP's next retransmission can come later than that.
            self._network.reconnect_if_dead(peer)
        request = codec.encode(self._envelope(peer, message))
        self._network.call(peer, request, timeout, bulk=bulk, spare=spare).when_done(arrived)
        return answer

    async def _call_later(
        self, peer: str, message: AnyMessage, timeout: float, bulk: bool
    ) -> AnyMessage:
        """Send the message once the member has confirmed that this node is not a clone."""
        deadline = trio.current_time() + timeout
        with trio.move_on_at(deadline):
            await self.clones.clear(peer)
        left = deadline - trio.current_time()
        if left <= 0 or not self.clones.may_call(peer):
            why = self.trouble_with(peer) or "it does not respond"
            raise Unreachable(f"{peer} is not connected: {why}", sent=False)
        return await self.call(peer, message, left, bulk=bulk)

    async def call_unadmitted(
        self, peer: str, message: CloneRequest, timeout: float, address: str | None
    ) -> Envelope:
        """Send a message without admission: neither side saves the other's identity. With an
        `address`, it goes there on a new connection. Raises Unreachable."""
        request = codec.encode(self._envelope(peer, message))
        if address is None:
            response = await self._network.call(peer, request, timeout)
        else:
            response = await self._network.call_at(peer, address, request, timeout)
        try:
            return codec.decode(response)
        except DecodeError as error:
            raise Unreachable(str(error)) from error

    async def _answer_unadmitted(self, envelope: Envelope, origin: str) -> bytes | None:
        answer = await self.clones.answer(envelope, origin)
        response = _anonymous(self._envelope(envelope.sender, answer))
        if envelope.cluster_id == self._disk.identity.cluster_id:  # see raftd.node.peers.old_voters
            response = msgspec.structs.replace(response, cluster_id=envelope.cluster_id)
        return codec.encode(response)

    def _is_known(self, envelope: Envelope, expected: str) -> bool:
        """Return whether the sender is already known, and neither side refuses the other."""
        try:
            if not self._admission.admits(envelope, expected):
                return False
        except NotAdmitted:
            return False
        self._accepted(envelope.sender)
        return not isinstance(envelope.message, RefusedResponse)

    async def _check_answer(self, peer: str, envelope: Envelope, deadline: float) -> AnyMessage:
        """Handle a response from a new sender, or a refusal. Raises Unreachable, PeerRefused.

        Like their requests, a report and a response about sessions count even if the sender cannot
        be saved. Otherwise, a full disk would make a running member look silent."""
        if is_volatile := isinstance(envelope.message, ReportResponse | SessionsResponse):
            shortest, _ = self._state.settings.election_timeout
            deadline = min(deadline, trio.current_time() + shortest / 4)
        try:
            await self._admit(envelope, peer, deadline)
        except OtherIdExpected as error:
            await self._other_id_expected(peer, error)
            # Without a refusal, the request may have had an effect.
            refused = isinstance(envelope.message, RefusedResponse)
            raise (PeerRefused if refused else Unreachable)(str(error)) from error
        except NotAdmitted as error:
            # A refusal without an id says less than a request of the same node has shown before.
            if envelope.cluster_id != _NOBODY or peer not in self.refused:
                self._refuse(peer, str(error))
            raise Unreachable(str(error)) from error
        except (DiskFull, NotSaved) as error:
            if not is_volatile:
                raise Unreachable(f"cannot save the identity of {peer}: {error}") from error
            self._accepted(peer)
        if isinstance(envelope.message, RefusedResponse):
            self._refused_by(peer, envelope.message.reason)
            await self.note_removal(envelope.message.removed_at)
            raise PeerRefused(envelope.message.reason)
        self.refused_by.pop(peer, None)
        return envelope.message

    def handle(
        self, data: bytes, certified: VerifiedPeer | None, handler: Handler
    ) -> Future[bytes | None]:
        """Check a request, pass it to `handler`, and return the encoded response, if there is one.

        `certified` is from the sender's certificate, or None without certificates."""
        try:
            envelope = codec.decode(data)
        except DecodeError as error:
            self._refuse(None, str(error))
            return Future.done(None)
        if certified is not None and certified.name != envelope.sender:
            self._refuse(
                None,
                f"a node with the certificate of {certified.name} claims to be {envelope.sender}",
            )
            return Future.done(None)
        trace("from", envelope.sender, envelope.message)
        if not self.trusted.vouches(certified, envelope):
            self._refuse(
                None, f"a node claims to be {envelope.sender} without that member's certificate"
            )
            return Future.done(None)
        if isinstance(envelope.message, CloneRequest):
            origin = self._network.caller()
            return self._scheduler.in_task(self._answer_unadmitted, envelope, origin)
        if self._is_known(envelope, envelope.sender):
            return self._answer(envelope, handler)
        return self._scheduler.in_task(self._check_and_answer, envelope, handler)

    def _answer(self, envelope: Envelope, handler: Handler) -> Future[bytes | None]:
        reply: Future[bytes | None] = Future()
        self.called[envelope.sender] = self.heard[envelope.sender]

        def wrap(answer: Future[AnyMessage | None]) -> None:
            message = answer.result()
            if message is None:
                reply.set(None)
            else:
                reply.set(codec.encode(self._envelope(envelope.sender, message)))

        handler(envelope.sender, envelope.message).when_done(wrap)
        return reply

    async def _check_and_answer(self, envelope: Envelope, handler: Handler) -> bytes | None:
        """Handle a request from a new sender, or refuse it.

        A report has no effect, so it is also given to a sender that cannot be saved. The report is
        how the others learn that this node's disk is at fault, and not the network. Requests
        about sessions have no durable effect either, and must not depend on a disk."""
        is_volatile = isinstance(envelope.message, ReportRequest | SessionsRequest)
        shortest, longest = self._state.settings.election_timeout
        deadline = trio.current_time() + (shortest / 4 if is_volatile else longest)
        try:
            await self._admit(envelope, envelope.sender, deadline)
        except Unknown as error:
            self._refuse(None, str(error))
            failed = FailedResponse("refused", str(error))
            return codec.encode(self._envelope(envelope.sender, failed))
        except NotAdmitted as error:
            if isinstance(error, OtherIdExpected):
                await self._other_id_expected(envelope.sender, error)
            elif self._is_own(envelope):
                self._refuse(None, str(error))  # it must not count itself as a refused member
            else:
                self._refuse(envelope.sender, str(error))
            is_foreign = envelope.cluster_id != self._disk.identity.cluster_id
            if is_foreign and not self._state.has(envelope.sender):
                self._foreign_call = envelope.sender, trio.current_time()
            removed_at = self._state.commit_index if isinstance(error, Removed) else 0
            answer = self._envelope(envelope.sender, RefusedResponse(str(error), removed_at))
            if not self._admission.may_know(envelope):
                answer = _anonymous(answer)
            return codec.encode(answer)
        except (DiskFull, NotSaved) as error:
            if isinstance(error, DiskFull) or not is_volatile:  # these wait only briefly
                self._warn("", f"cannot save the identity of {envelope.sender}: {error}")
            if not is_volatile:
                return None
            self._accepted(envelope.sender)
        return await self._answer(envelope, handler)

    def _is_own(self, envelope: Envelope) -> bool:
        """Return whether this node has called itself, having taken over a member's address."""
        own = self._disk.identity
        return (envelope.node_id, envelope.incarnation) == (own.node_id, own.incarnation)

    def _envelope(self, recipient: str, message: AnyMessage) -> Envelope:
        trace("to", recipient, message)
        identity = self._disk.identity
        known = self._admission.met(recipient)
        return Envelope(
            identity.cluster_id,
            identity.name,
            identity.node_id,
            identity.incarnation,
            recipient,
            message,
            known.node_id if known is not None else b"",
        )

    async def _admit(self, envelope: Envelope, expected: str, deadline: float) -> None:
        """Remember the sender if it is new. Raises NotAdmitted, DiskFull, NotSaved."""
        if not self._admission.admits(envelope, expected):
            await self._admission.remember(envelope, deadline)
            self._admission.admits(envelope, expected)
        self._accepted(envelope.sender)

    def _accepted(self, sender: str) -> None:
        self.heard[sender] = trio.current_time()
        if self.refused.pop(sender, None) is not None:
            log.info("%s is accepted again", sender)

    async def _other_id_expected(self, peer: str, error: OtherIdExpected) -> None:
        self._refused_by(peer, str(error))
        if isinstance(error, Replaced):
            await self.note_removal(error.since)

    async def note_removal(self, removed_at: int) -> None:
        """Save that this node was removed, so that it still knows after a restart."""
        if removed_at == 0 or removed_at < self._disk.identity.membership_index:
            return
        standing = self._disk.standing
        if standing.removed_at == 0:
            try:
                await self._scheduler.in_thread(
                    self._disk.note_standing,
                    msgspec.structs.replace(standing, removed_at=removed_at),
                )
            except DiskFull as error:
                self._warn("", f"cannot record that this node was removed: {error}")
        self._raft.removed()

    def _refused_by(self, peer: str, reason: str) -> None:
        if self.refused_by.get(peer) != reason:
            self.refused_by[peer] = reason
            about = events.fields("peer-refused", peer=peer)
            log.warning("%s refuses this node: %s", peer, reason, extra=about)

    def _refuse(self, sender: str | None, reason: str) -> None:
        """Log why a message was refused. Anybody can invent any number of names, so only a few
        refusals of unknown senders are logged, and their names are not kept."""
        self.rejections += 1
        member = sender if sender is not None and self._state.has(sender) else ""
        if member:
            if self.refused.get(member) == reason:
                return
            self.refused[member] = reason
        about = events.fields("peer-refused", peer=sender or "")
        self._warn(member, f"refused a message: {reason}", about)

    def _warn(self, member: str, text: str, about: Mapping[str, object] | None = None) -> None:
        """Log a warning that every message could trigger, at most once a minute."""
        if trio.current_time() - self._warned_since >= 60:
            self._warned_since = trio.current_time()
            self._warned.clear()
        said = self._warned.setdefault(member, set())
        if text not in said and len(said) < MAX_WARNINGS:
            said.add(text)
            log.warning("%s", text, extra=about)


def _anonymous(envelope: Envelope) -> Envelope:
    return msgspec.structs.replace(
        envelope, cluster_id=_NOBODY, node_id=_NOBODY, incarnation=0, recipient_id=b""
    )
