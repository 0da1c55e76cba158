"""`Peer`: calls one other node, with one Req0 socket and a context for each call in progress.

Its dialer connects, and reconnects after a connection is lost. This module handles three more
problems:
* Without a connection, nng would queue a request and might send it much later. Here the request
  fails immediately, except on a spare connection (spares.py).
* If packets are dropped, TCP takes many minutes to notice, even while it connects. To recover
  sooner, the peer reconnects when calls time out and nothing has been received for a while. When
  connecting takes long, it starts another attempt, each time with a longer timeout. A slow link is
  not a dead one: large requests get more time.
* After a lost connection, nng would send a request again. With resend_time -1 it never does.

nng cannot distinguish a slow link from a broken one. It therefore takes about 18 s to abandon a
broken connection during a transfer of 1 MiB.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import pynng
import trio

from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler, Timer
from raftd.transport.contexts import ROUTING_BYTES, Context
from raftd.transport.dialers import Dialer, PlainDialer, TlsDialer
from raftd.transport.errors import Unreachable
from raftd.transport.hosts import ResolvedHost
from raftd.transport.tls import Tls
from raftd.transport.troubles import LossDetector
from raftd.transport.trust import VerifiedPeer
from raftd.wire.address import AddressError, parse

log = logging.getLogger("raftd.transport")

DEAD_TIMEOUT = 2.0
"""If calls fail and there was no response for this many seconds, the connection counts as dead.
After an outage of about a second, TCP retransmits within 1.7 s. Reconnecting would take longer,
because the first packet would be lost, and would fail all calls in progress."""
EXPECTED_RATE = 64 << 10
"""Bytes per second that a link is expected to carry."""
MIN_RATE = 4 << 10
"""The lower limit of that rate, which halves whenever a bulk request times out."""
DIAL_TIMEOUTS = (1.0, 6.0)
"""The initial and the maximum timeout of a connection attempt, in seconds."""
RECONNECT_MS = (20, 500)
"""nng's first and longest pause after a refused attempt to connect."""
_IDLE_LIMIT = 8
_PLAINTEXT = (
    "its address is not encrypted; change it to a tls+tcp:// address, or set allow_plaintext ="
    " true on this node"
)


class CallSlot:
    """An nng context, and the call that uses it now."""

    def __init__(self, peer: Peer, scheduler: Scheduler, socket: pynng.Socket) -> None:
        self._peer = peer
        self._scheduler = scheduler
        self._context = Context(scheduler, socket, self._answered, self._lost)
        self._future: Future[bytes]
        self._timeout = 0.0
        self.bulk = False
        self.size = 0
        self._timer = Timer(bool)

    def call(self, request: bytes, timeout: float, *, bulk: bool) -> Future[bytes]:
        self._timeout = timeout
        self.bulk = bulk
        self.size = len(request)
        future = self._future = Future()
        try:
            self._context.send(request)
            self._context.receive()
        except pynng.NNGException as error:
            self._lost(error)
        else:
            self._timer = self._scheduler.at(trio.current_time() + timeout, self._expire)
        return future

    def _expire(self) -> None:
        """Fail the call, because it has timed out."""
        sent = self._context.stop_sending()
        self._peer.timed_out(self)
        why = f"{self._peer.label} did not respond within {self._timeout:.1f} s"
        self._future.fail(Unreachable(why, sent=sent))

    def close(self) -> None:
        self._context.close()

    def abort(self) -> None:
        """Fail the call, because its connection is closed."""
        self._lost(pynng.Closed("Object closed", 0))

    def _answered(self, response: bytes, _: int) -> None:
        future = self._future
        self._timer.cancel()
        self._peer.answered(self)
        future.set(response)

    def _lost(self, error: pynng.NNGException) -> None:
        sent = self._context.stop_sending()
        self._timer.cancel()
        self._peer.lost(self)
        why = f"the connection to {self._peer.label} was lost: {str(error).lower()}"
        self._future.fail(Unreachable(why, sent=sent))


class Peer:
    """Calls the node at `address`, a URL like tcp://192.0.2.7:7001. `name` appears in error
    messages, and with tls+tcp:// the peer's certificate must belong to that member."""

    def __init__(
        self,
        name: str,
        address: str,
        max_message_bytes: int,
        scheduler: Scheduler,
        tls: Tls,
        *,
        allow_plaintext: bool = False,
        host: ResolvedHost | None = None,
        first: Peer | None = None,
    ) -> None:
        """`first` is the regular connection to this peer, if this is an additional one."""
        self._first = first
        self.responder: VerifiedPeer | None = None
        """Who sent the latest response, on this connection or on an additional one."""
        self.queues_requests = False
        """Whether requests wait for the connection to be established."""
        self.address = address
        self.label = f"{name} ({address})"
        self._max_message_bytes = max_message_bytes
        self._scheduler = scheduler
        self._socket = pynng.Req0(
            resend_time=-1,
            recv_max_size=max_message_bytes + ROUTING_BYTES,
            reconnect_time_min=RECONNECT_MS[0],
            reconnect_time_max=RECONNECT_MS[1],
        )
        self.dialer: Dialer | None = None
        self._address_error: str | None = None
        """Why there is no dialer."""
        try:
            host = host or ResolvedHost(scheduler, parse(address))
        except AddressError:
            self._address_error = "it has an invalid address"
        else:
            if host.address.is_encrypted:
                self.dialer = TlsDialer(scheduler, self._socket, host, tls, name)
            elif allow_plaintext or not host.address.is_plaintext:
                self.dialer = PlainDialer(scheduler, self._socket, host)
            else:
                self._address_error = _PLAINTEXT
        if self.dialer is not None:
            self.dialer.on_exit = self._exited
        self.on_exit: Callable[[], object] = bool
        """Called when the peer's process seems to have exited: see dialers.py."""
        self.losses: LossDetector = first.losses if first else LossDetector()
        self._logged: str | None = None
        """The trouble that was last logged."""
        self._idle: list[CallSlot] = []
        self._busy: set[CallSlot] = set()
        self.in_flight = 0
        """Bytes of the requests that have no response yet."""
        self._dialed = trio.current_time()
        self._dial_timeout = DIAL_TIMEOUTS[0]
        self._rate = EXPECTED_RATE
        self._unanswered_since: float | None = None
        self._bytes_ahead = 0
        """The bytes in flight at that time, which may delay the first response."""
        self.is_closed = False

    @property
    def trouble(self) -> str | None:
        """Why there is no connection, if that is known."""
        if self.dialer is None:
            return self._address_error
        return None if self.dialer.is_connected else self.dialer.trouble

    def call(self, request: bytes, timeout: float, *, bulk: bool = False) -> Future[bytes]:
        """Send a request and return the response. Fails with Unreachable, at the latest after
        `timeout` seconds. With `bulk`, the timeout grows with the bytes that are in flight."""
        refused = self.refusal(request)
        if refused is not None:
            return Future.failed(Unreachable(refused, sent=False))
        if self._unanswered_since is None:
            self._unanswered_since = trio.current_time()
            self._bytes_ahead = self.in_flight + len(request)
        slot = self._idle.pop() if self._idle else CallSlot(self, self._scheduler, self._socket)
        self._busy.add(slot)
        self.in_flight += len(request)
        if bulk:
            timeout += self.in_flight / self._rate
        future = slot.call(request, timeout, bulk=bulk)
        if self.dialer is not None and self.dialer.link is not None:
            self.dialer.link.flush()
        return future

    def answered(self, slot: CallSlot) -> None:
        if self.dialer is not None and self.dialer.link is not None:
            (self._first or self).responder = self.dialer.link.session.other
        self.losses.answered(slot.size, bulk=slot.bulk)
        self._unanswered_since = None
        self._dial_timeout = DIAL_TIMEOUTS[0]
        if slot.bulk and self._rate < EXPECTED_RATE:
            self._rate = min(2 * self._rate, EXPECTED_RATE)
        self._release(slot)
        if not self.is_closed and len(self._idle) < _IDLE_LIMIT:
            self._idle.append(slot)
        else:
            slot.close()

    def timed_out(self, slot: CallSlot) -> None:
        self._reconnect_after(DEAD_TIMEOUT + self.in_flight / self._rate)
        if slot.bulk:
            self._rate = max(self._rate // 2, MIN_RATE)
        self.lost(slot)

    def reconnect_if_dead(self) -> None:
        """Replace the connection if a response is overdue even for the slowest link. The requests
        that were sent after the silence had begun do not count, so a busy node is not slower."""
        self._reconnect_after(max(DEAD_TIMEOUT, 2 * self._bytes_ahead / MIN_RATE))

    def _reconnect_after(self, silence_s: float) -> None:
        since = self._unanswered_since
        if since is not None and trio.current_time() - since >= silence_s:
            self._dial()

    def lost(self, slot: CallSlot) -> None:
        """End a call without a response. Its context might still receive one, so it is closed."""
        if slot.bulk:  # others may wait for a quorum
            self.losses.lost(slot.size)
        self._release(slot)
        slot.close()

    async def diagnose_connection(self) -> None:
        """If there is no connection, find out why, and log it."""
        if self.dialer is not None:
            await self.dialer.diagnose()
            if self.dialer.is_connected and self._logged is not None:
                log.info("reconnected to %s", self.label)
                self._logged = None
        if self.trouble not in {None, self._logged} and not self.is_closed:
            self._logged = self.trouble
            log.warning("cannot connect to %s: %s", self.label, self._logged)

    def revalidate(self, tls: Tls) -> None:
        """Reconnect after a change of keys or trust, unless the connection is still acceptable."""
        if not isinstance(self.dialer, TlsDialer):
            return
        link = self.dialer.link
        if link is not None and not tls.accepts(link.session):
            link.close()
            for slot in list(self._busy):  # a response that has just arrived must not count
                slot.abort()
        if link is None or not link.is_open:
            self._dial()

    def close(self) -> None:
        """Close the connection, and fail the calls in progress."""
        self.is_closed = True
        while self._idle:
            self._idle.pop().close()
        for slot in list(self._busy):
            slot.abort()
        (self.dialer or self._socket).close()

    def _exited(self) -> None:
        """Fail the calls in progress. nng keeps a request that it had not sent when the connection
        closed, and that call would otherwise wait for its timeout."""
        for slot in list(self._busy):
            slot.abort()
        self.on_exit()

    def _release(self, slot: CallSlot) -> None:
        if slot in self._busy:
            self._busy.remove(slot)
            self.in_flight -= slot.size

    def refusal(self, request: bytes) -> str | None:
        """Return why `request` cannot be sent now, or None. Restart a slow connection attempt."""
        if len(request) > self._max_message_bytes:
            return f"a message of {len(request)} bytes is too large for {self.label}"
        if self.dialer is None:
            return f"{self.label}: {self._address_error}"
        if not (self.dialer.is_connected or self.queues_requests):
            if trio.current_time() - self._dialed > self._dial_timeout:
                self._dial_timeout = min(2 * self._dial_timeout, DIAL_TIMEOUTS[1])
                self._rate = EXPECTED_RATE  # the peer is down, not slow
                self._dial()
            return f"{self.label} is not connected{f': {self.trouble}' if self.trouble else ''}"
        return None

    def _dial(self) -> None:
        self._dialed = trio.current_time()
        self._unanswered_since = None
        if self.dialer is not None:
            self.dialer.redial()
