"""`Port` turns each request to the etcd port into a `Call`, and holds the calls' shared state."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import trio

from raftd.api.api import Api
from raftd.api.base.limits import Limits
from raftd.config.etcd import Etcd
from raftd.etcd import kv, methods, status
from raftd.etcd.admission import Admission
from raftd.etcd.attempts import LoginLimiter
from raftd.etcd.call import Call
from raftd.etcd.callers import Callers
from raftd.etcd.fast_path import FastPath
from raftd.etcd.gate import Gate
from raftd.etcd.gateway import JSON, JsonCall
from raftd.etcd.grpc import CONTENT_TYPE, GrpcCall
from raftd.etcd.messages import Message, pb
from raftd.etcd.page_queue import PageQueue
from raftd.etcd.port_checks import PortChecks
from raftd.etcd.status import Grpc, GrpcStatus
from raftd.http.exchange import Exchange
from raftd.http.http2 import Http2
from raftd.http.listener import Listener
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.wake_queue import WakeQueue

log = logging.getLogger("raftd.etcd")

STREAMS = 4096
"""The limit on concurrent calls on one HTTP/2 connection."""
MEMORY_BYTES = 128 << 20
"""The port's memory budget. It admits fewer calls than the node can queue, which leaves capacity
for the Unix socket."""
_TIMEOUT = 5.0
"""The base timeout of a call in seconds. As in etcd, two election timeouts are added."""
_LEADERLESS_TIMEOUTS = 3
"""Streams with the `hasleader` header end after this many election timeouts without a leader."""
_NO_V2 = (
    b'{"message":"raftd does not support the etcd v2 API",'
    b'"cause":"use v3; in the configuration of Patroni, rename the section etcd to etcd3"}\n'
)
"""An error in the format of the v2 API. Patroni logs these two fields."""


class Port:
    def __init__(self, scheduler: Scheduler, api: Api, settings: Etcd, data_dir: Path) -> None:
        """Set up the port without listening yet. Raises CredentialsError."""
        self.scheduler = scheduler
        self.api = api
        self.timeout = _TIMEOUT + 2 * api.endpoints.election_timeout
        self.wakeups = WakeQueue(scheduler)
        """Spreads mass wake-ups and cancellations of tasks over several turns of the event loop."""
        self.gate = Gate(scheduler)
        self.pages = PageQueue()
        self.encoding = trio.Lock()
        """Held while a large response is encoded in memory, to allow only one at a time."""
        self.is_stopping = False
        self.version = settings.version
        """The etcd version that the port reports to clients."""
        limits = Limits(settings.connections, in_flight=STREAMS, memory_bytes=MEMORY_BYTES)
        self.listener = Listener(scheduler, self._handle, limits, Http2)
        self._settings = settings
        self.admission = Admission(api, self.listener, settings, data_dir)
        self.callers = Callers(api, self.admission, self.listener)
        self.attempts = LoginLimiter()
        self._long_lived: set[Call] = set()
        """Streams and lock waiters, which have no time limit. See `long_lived`."""
        ids = pb.Header(cluster_id=api.endpoints.cluster_id, member_id=api.endpoints.id)
        self._response = pb.HeaderResponse(header=ids)
        self._header = self._response.header
        """The header inside `_response`. `header` overwrites and returns it for every response."""
        self._encoded = b""
        self._encoded_for: object = None
        """The cache key of `_encoded`: the encoding function, the revision and the term."""
        self.fast_path = FastPath(self, kv.read)

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises CannotListen, CredentialsError, StorageError."""
        async with trio.open_nursery() as nursery:
            self.api.health.add_source(self.listener.facts)
            await self.admission.start(nursery)
            nursery.start_soon(self.callers.keep_tokens)
            nursery.start_soon(PortChecks(self.api, self.admission).run)
            await nursery.start(self.listener.serve, self._settings.listen)
            log.info("serving etcd's API at %s", self.listener.open_urls)
            task_status.started()
            try:
                await self._end_unservable_calls()
            finally:
                self.is_stopping = True
                for call in self._long_lived:
                    call.end(status.STOPPED)

    def _handle(self, exchange: Exchange) -> None:
        headers = exchange.headers
        caller = self.admission.caller_of(exchange.connection.client)
        if b"origin" in headers:  # otherwise any web page could write to a port on loopback
            exchange.refuse(403, "raftd does not accept requests from web pages")
        elif exchange.path.startswith(b"/v2/"):
            exchange.respond(404, JSON, _NO_V2)
        elif not headers.get(b"content-type", b"").startswith(CONTENT_TYPE):
            method = methods.for_http(exchange.method, exchange.path)
            if headers.get(b"user-agent", b"").startswith(b"Patroni/") and self._is_out_of_service:
                exchange.abort()  # after any response, even an error, Patroni stays with this node
            else:
                self._begin(JsonCall(self, exchange, method, caller))
        elif b":path" in headers and exchange.method == b"POST":
            self._begin(GrpcCall(self, exchange, methods.for_grpc(exchange.path), caller))
        else:
            exchange.refuse(400, "gRPC requires HTTP/2 and POST")

    @property
    def _is_out_of_service(self) -> bool:
        return not self.api.endpoints.serves_clients or self.api.endpoints.why_stuck is not None

    def _begin(self, call: Call) -> None:
        if self._reject_if_stuck(call):
            return
        if call.needs_leader and self.api.endpoints.expects_leader:
            call.spawn(partial(self._begin_with_leader, call))
        else:
            self.callers.begin(call)

    def _reject_if_stuck(self, call: Call) -> bool:
        """End the call if this node cannot apply entries. Returns whether it was ended.

        Such a node has an outdated list of clients, and its lock waiters never learn that it is
        their turn. It is therefore out of service, like a member of etcd that has crashed."""
        reason = self.api.endpoints.why_stuck
        if reason is None or methods.is_always_served(call.method):
            return False
        call.is_rejected = True
        call.end(GrpcStatus(Grpc.UNAVAILABLE, f"raftd: {reason}"))
        return True

    async def _begin_with_leader(self, call: Call) -> None:
        """Wait for the leader that this node expects, then begin the call.

        After a restart, clients reconnect sooner than the leader does, and some of them treat
        "no leader" as the end of a watch."""
        await self.api.endpoints.wait_for_leader(call.timeout)
        self.scheduler.soon(partial(self.callers.begin, call))

    def header(self, revision: int | None = None) -> Message:
        """Return a response header for `revision`, by default the newest one.

        The object is reused, so copy it into a message before calling this method again."""
        header = self._header
        header.revision = self.api.intervals.revision if revision is None else revision
        header.raft_term = self.api.endpoints.term
        return header

    def encoded_header(self, encode: Callable[[Message], bytes], revision: int) -> bytes:
        """Return an encoded response that contains only a header.

        The last result is cached, because consecutive responses usually have the same header."""
        wanted = encode, revision, self.api.endpoints.term
        if wanted != self._encoded_for:
            self.header(revision)
            self._encoded = encode(self._response)
            self._encoded_for = wanted
        return self._encoded

    @contextmanager
    def long_lived(self, call: Call) -> Iterator[None]:
        """Register a call that has no time limit, so the port can end it when the client should
        switch to another node."""
        self._long_lived.add(call)
        try:
            yield
        finally:
            self._long_lived.remove(call)

    async def _end_unservable_calls(self) -> None:
        endpoints = self.api.endpoints
        leaderless = 0
        while True:
            await trio.sleep(endpoints.election_timeout)
            leaderless = 0 if endpoints.leader else leaderless + 1
            for call in self._long_lived:
                self._reject_if_stuck(call)
            if not endpoints.serves_clients:
                for call in self._long_lived:
                    call.end(status.STOPPED)
            elif leaderless >= _LEADERLESS_TIMEOUTS:
                for call in self._long_lived:
                    if call.needs_leader:
                        call.end(status.NO_LEADER)
