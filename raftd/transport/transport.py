"""`Transport`: sends requests to peers and returns their responses, over nng (nng_req(7)).

Requests and responses are only bytes here. A request is sent at most once; if it is lost, the
caller decides what to do. peer.py contains the client side, server.py the server side. nng opens
unencrypted connections itself; encrypted ones use Python's `ssl` (link.py).

On a slow link, a heartbeat would have to wait for large messages that were sent before it. To avoid
this delay, other requests use a second connection while a lot of data is in flight to a peer.
After a network outage, urgent requests can use a spare connection (spares.py).

Bypassing nng for heartbeats and renewals would save too little CPU time to justify a second
transport.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import closing

import msgspec
import trio

from raftd.config import revocation
from raftd.config.credentials import Credentials, CredentialsError
from raftd.findings import Fact
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.transport import anonymous, hosts, troubles
from raftd.transport.dialers import Dialer, TlsDialer, open_tls
from raftd.transport.errors import AddressInUse, CannotListen, NotConnected, Unreachable
from raftd.transport.peer import Peer
from raftd.transport.server import MAX_CONNECTIONS, Handler, Server
from raftd.transport.single_calls import SingleCalls
from raftd.transport.spares import SpareConnections
from raftd.transport.tls import Tls
from raftd.transport.trust import OwnKey, Trust, VerifiedPeer, fingerprint

__all__ = ["AddressInUse", "CannotListen", "Handler", "Transport", "Unreachable"]

log = logging.getLogger("raftd.transport")

BACKLOG_BYTES = 16 << 10
"""While this many bytes are in flight, other requests use a second connection. Sending them takes
half a second on the slowest link."""
RECEIVERS = 48
"""How many requests are handled concurrently. Further requests wait."""
DIAGNOSIS_INTERVAL = 5.0
"""Seconds between two diagnoses of the peers that are not connected."""
PROBE_TIMEOUT = 1.0
"""Seconds to wait for the members' certificates while a new revocation list is checked."""


class Transport:
    """The connections of one node: to its peers, and from them."""

    def __init__(
        self,
        scheduler: Scheduler,
        listen: str,
        *,
        max_message_bytes: int,
        receivers: int = RECEIVERS,
        max_connections: int = MAX_CONNECTIONS,
        credentials: Credentials | None = None,
        own_key: OwnKey | None = None,
        allow_plaintext: bool = False,
    ) -> None:
        """`listen` is a URL like tcp://127.0.0.1:7001, with IPv6 addresses in brackets. Port 0
        takes a free port. If it is empty, nobody can connect.
        tls+tcp:// addresses, here or of a peer, need `credentials` or `own_key`; raises
        CredentialsError if these cannot be used. Without `allow_plaintext`, peers at tcp:// are
        never called.

        A message above `max_message_bytes` is dropped, and its connection closed. `receivers` is
        the number of requests handled at a time. `max_connections` limits the connections from
        peers."""
        self._tls = Tls(credentials, own_key)
        self._anonymous = anonymous.AnonymousServer()
        self.address = listen
        self._max_message_bytes = max_message_bytes
        self._max_connections = max_connections
        self._receivers = receivers
        self._allow_plaintext = allow_plaintext
        self._scheduler = scheduler
        self._peers: dict[str, Peer] = {}
        self._secondary: dict[str, Peer] = {}
        """Second connections, by the name of the peer."""
        self._spares = SpareConnections(scheduler, self._additional)
        self._single_calls = SingleCalls(scheduler, self._peer)
        self._serving = trio.CancelScope()
        self._server: Server | None = None
        self._closed = False
        self.on_peer_exit: Callable[[str], object] = bool
        """Called with the name of a peer whose process seems to have exited: see dialers.py."""

    async def serve(
        self,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Pass each request to `handler` and send what it returns, or no response for None.

        Runs until cancelled or closed, and reports `started` once it listens, or waits for its
        address: see `warning`. If the handler raises an exception, it is logged, and there is no
        response. After it has ended, new calls fail. Raises AddressInUse, CannotListen.
        """
        self._server = server = Server(
            self._scheduler,
            max_message_bytes=self._max_message_bytes,
            max_connections=self._max_connections,
        )
        failure = None
        with closing(server), self._serving:
            async with trio.open_nursery() as nursery:
                try:
                    if url := self.address:
                        self.address = await server.listen(nursery, url, self._tls, self._anonymous)
                except CannotListen as error:
                    failure = error  # the nursery would wrap it in a group
                    nursery.cancel_scope.cancel()
                else:
                    server.serve(handler, self._receivers)
                    task_status.started()
                    await self._diagnose_peers()
        if failure is not None:
            raise failure

    def caller(self) -> str:
        """Return the IP address of the request's sender, or "". Only valid inside the handler."""
        server = self._server
        return (server.origin(server.handled) if server else None) or ""

    def serve_anonymous(self, handler: anonymous.AnonymousHandler) -> None:
        """Let callers without a certificate send one request, while any certificate is listed."""
        self._anonymous.handler = handler

    async def call_anonymous(self, name: str, request: bytes) -> bytes:
        """Send a request to a peer whose certificate is listed, without presenting a certificate.
        Raises Unreachable."""
        if name not in self._peers:
            raise NotConnected(f"the address of {name} is unknown")
        listed = self._tls.trust.listed
        expected = [fingerprint(each) for each, owner in listed.items() if owner == name]
        return await anonymous.call(self._peers[name].address, expected, request)

    def set_trust(self, trust: Trust) -> None:
        """Accept these certificates from now on, and close the connections of all others."""
        if trust != self._tls.trust:
            self._tls.set_trust(trust)
            self._revalidate()

    def use_key(self, own_key: OwnKey) -> None:
        """Use this key from now on, and replace the connections that were opened with another.
        Raises CredentialsError if it cannot be used; then the old one stays in use."""
        if own_key != self._tls.own_key:
            self._tls.use(self._tls.credentials, own_key)
            self._revalidate()

    def _revalidate(self) -> None:
        if self._server is not None and self._server.links is not None:
            for link in self._server.links.values():
                if not self._tls.accepts(link.session):
                    link.close()
        for peer in (
            *self._peers.values(),
            *self._secondary.values(),
            *self._spares.peers.values(),
        ):
            peer.revalidate(self._tls)

    def renew(self, credentials: Credentials) -> None:
        """Use new credentials, with the newest revocation list. Close each connection on which
        either side presented a certificate that is now replaced or rejected.

        Raises CredentialsError if they cannot be used; then the old ones stay in use.
        """
        before = self._tls.credentials
        if before is not None and before.revoked is not None:
            credentials = revocation.newest(credentials, before.revoked)
        if before is not None and credentials.texts == before.texts:
            return
        self._tls.use(credentials, self._tls.own_key)
        log.info("the certificates or the certificate revocation list changed")
        self._revalidate()

    def refuse_revoked(self, revoked: str) -> None:
        """Apply the cluster's certificate revocation list."""
        if self._tls.credentials is None or revoked == self._tls.credentials.revoked:
            return
        try:
            self.renew(revocation.newest(self._tls.credentials, revoked))
        except CredentialsError as error:
            log.error("ignoring the cluster's certificate revocation list: %s", error)  # noqa: TRY400

    async def check_revoked(self, revoked: str) -> None:
        """Check a revocation list before it is distributed. Raises CredentialsError if the nodes
        could not use it, or if it revokes the certificate of this node or a peer."""
        if self._tls.credentials is None:
            raise CredentialsError("cannot revoke certificates: the leader has no [tls] section")
        revocation.check(self._tls.credentials, revoked)
        trial = Tls(
            msgspec.structs.replace(self._tls.credentials, revoked=revoked), self._tls.own_key
        )
        affected: list[str] = []

        async def probe(name: str, dialer: Dialer) -> None:
            try:
                (await open_tls(dialer.host, trial, name))[0].close()
            except NotConnected as error:
                if str(error).endswith(revocation.REVOKED):
                    affected.append(name)

        with trio.move_on_after(PROBE_TIMEOUT):
            async with trio.open_nursery() as nursery:
                for name, peer in self._peers.items():
                    if isinstance(peer.dialer, TlsDialer):
                        nursery.start_soon(probe, name, peer.dialer)
        if affected:
            raise CredentialsError(revocation.lockout_error(", ".join(sorted(affected))))

    async def _diagnose_peers(self) -> None:
        while True:
            await trio.sleep(DIAGNOSIS_INTERVAL)
            for peer in list(self._peers.values()):
                await peer.diagnose_connection()

    def set_peer(self, name: str, address: str) -> None:
        """From now on, call the peer `name` at this URL."""
        known = self._peers.get(name)
        if self._closed or (known is not None and known.address == address):
            return
        self.remove_peer(name)
        peer = self._peers[name] = self._peer(name, address)
        peer.on_exit = lambda: self.on_peer_exit(name)

    def remove_peer(self, name: str) -> None:
        """Forget this peer. Calls to it that are in progress fail."""
        self._spares.close(name)
        for connections in (self._peers, self._secondary):
            known = connections.pop(name, None)
            if known is not None:
                known.close()

    def facts(self) -> Iterator[Fact]:
        """Report why others cannot connect to this node, and problems with its certificate."""
        if self._server is not None and self._server.problem is not None:
            yield Fact("member-warning", self._server.problem)
        if (own := self.presented) is None:
            return
        if own.untimely and self._server is not None and self._server.connections:
            # Peers have connected since, so they trust it: a clock was corrected.
            own = msgspec.structs.replace(own, untimely="")
        if cause := own.warning:
            yield Fact("certificate", cause, never_muted=own.has_failed)

    def trouble_with(self, name: str) -> str | None:
        """Return why calls to this peer fail, or None if no reason is known."""
        known = self._peers.get(name)
        if known is None or (trouble := known.trouble or known.losses.trouble) is None:
            return None
        origin = self._server.origin_of(name) if self._server and known.trouble else None
        if origin and known.dialer is not None and known.dialer.host.lacks(origin):
            trouble = troubles.with_origin(trouble, origin)
        return f"{known.address}: {trouble}"

    async def try_connection(self, name: str) -> str | None:
        """Open and close a new connection to a connected peer. Return why that fails, or None."""
        dialer = self._dialer(name)
        if dialer is None or not dialer.is_connected or dialer.host.address.path:
            return None
        try:
            await hosts.probe(dialer.host.address)
        except NotConnected as error:
            return f"{dialer.host.address}: {error}"
        return None

    @property
    def presented(self) -> Credentials | None:
        """The certificate files in use, or None if this node presents its own key or nothing."""
        return self._tls.credentials if self._tls.own_key is None else None

    def is_refused_by(self, name: str) -> bool:
        """Return whether the peer rejected this node's certificate in the last attempt."""
        dialer = self._dialer(name)
        return dialer is not None and dialer.is_rejected

    def certified(self, name: str) -> VerifiedPeer | None:
        """Return the verified sender of the peer's latest response, or None without TLS."""
        return self._peers[name].responder if name in self._peers else None

    async def open_spare(self, name: str, max_age: float) -> bool:
        """Try once to open a spare connection: see `SpareConnections.open`."""
        return name in self._peers and await self._spares.open(name, self._peers[name], max_age)

    def has_spare(self, name: str) -> bool:
        return name in self._spares.peers

    def reconnect_if_dead(self, name: str) -> None:
        """Replace a silent connection without waiting for a call to time out. Use this only if the
        peer should respond promptly, because the calls in progress fail."""
        if name in self._peers:
            self._peers[name].reconnect_if_dead()

    def _dialer(self, name: str) -> Dialer | None:
        return self._peers[name].dialer if name in self._peers else None

    def call(
        self, peer: str, request: bytes, timeout: float, *, bulk: bool = False, spare: bool = False
    ) -> Future[bytes]:
        """Send a request and return the peer's response. Fails with Unreachable, at the latest
        after `timeout` seconds. A `bulk` request gets more time, in proportion to its size, and
        arrives after all bulk requests that were sent before it. With `spare`, the request uses the
        spare connection if there is one."""
        known = self._peers.get(peer)
        if known is None:
            return Future.failed(Unreachable(f"the address of {peer} is unknown", sent=False))
        if (refusal := self._refusal()) is not None:
            return Future.failed(refusal)
        if spare:
            known = self._spares.peers.get(peer, known)
        elif known.in_flight + len(request) >= BACKLOG_BYTES:
            secondary = self._secondary.get(peer)
            if secondary is None:  # connect now: soon the packets for it would wait, or be lost
                host = known.dialer.host if known.dialer else None
                secondary = self._secondary[peer] = self._additional(peer, host)
            if known.in_flight >= BACKLOG_BYTES and not bulk and secondary.refusal(request) is None:
                known = secondary
        return known.call(request, timeout, bulk=bulk)

    async def call_at(self, peer: str, address: str, request: bytes, timeout: float) -> bytes:
        """Send a request to `peer` at this URL, on a new connection, and return the response. The
        connections that `call` uses are not affected. Raises Unreachable."""
        if (refusal := self._refusal()) is not None:
            raise refusal
        return await self._single_calls.call(peer, address, request, timeout)

    def _refusal(self) -> NotConnected | None:
        """Return why this node sends no requests now, or None."""
        if self._server is not None and self._server.is_closed:
            # A stopping leader may wait long for a hung disk. It must not prevent an election.
            return NotConnected("this node is stopping")
        if self._server is not None and self._server.is_waiting:
            # Otherwise this node could become a leader that no follower can ask.
            return NotConnected("this node is waiting for its listen address")
        return None

    def _additional(self, name: str, host: hosts.ResolvedHost | None) -> Peer:
        first = self._peers[name]
        return self._peer(name, first.address, host, first)

    def _peer(
        self,
        name: str,
        address: str,
        host: hosts.ResolvedHost | None = None,
        first: Peer | None = None,
    ) -> Peer:
        return Peer(
            name,
            address,
            self._max_message_bytes,
            self._scheduler,
            self._tls,
            allow_plaintext=self._allow_plaintext,
            host=host,
            first=first,
        )

    async def aclose(self) -> None:
        """Close all connections, fail current and future calls, and make `serve` return."""
        self._closed = True
        for name in list(self._peers):
            self.remove_peer(name)
        self._serving.cancel()
        await trio.lowlevel.checkpoint()
