"""`Server`: answers the requests of other nodes, with one Rep0 socket and several contexts.

Each request goes to a handler, and what the handler returns is sent back. nng itself closes a
connection that does not use its protocol or that announces too large a message. Connections that do
not accept their responses are closed here.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path

import pynng
import trio
from pynng import lib
from pynng.exceptions import check_err

from raftd.config.credentials import Credentials
from raftd.scheduler.promise import Promise
from raftd.scheduler.scheduler import Scheduler, Timer
from raftd.transport import tls
from raftd.transport.connections import Connections
from raftd.transport.contexts import Context
from raftd.transport.trust import Certified
from raftd.wire import address as addresses

log = logging.getLogger("raftd.transport")

Handler = Callable[[bytes, Certified | None], Promise[bytes | None]]
"""Takes a request, and the name in the sender's certificate if any. Returns the response."""

MAX_CONNECTIONS = 256
"""Far more than the members need, and far fewer than the files that a process may open."""
ANSWER_TIMEOUT = 5.0
"""Seconds until a response must fit into the connection's buffers."""
PAUSES = (0.001, 0.05)
"""Seconds between two checks whether a response has left: at first, and at most."""
_PAUSE_AFTER_FAILURE = 0.1
_ROUTING_BYTES = 64
"""Room for nng's own request header, which counts as part of a message."""


class CannotListen(Exception):
    """The address cannot be listened on; the message says why."""


class AddressInUse(CannotListen):
    """Another program listens on this address."""


class Receiver:
    """An nng context that receives one request at a time and sends the response."""

    def __init__(self, server: Server, socket: pynng.Socket, handler: Handler) -> None:
        self._server = server
        self._handler = handler
        self._context = Context(server.scheduler, socket, self._received, self._failed)
        self._pipe_id = 0
        self._deadline = 0.0
        self._pause = 0.0
        self._timer = Timer(bool)
        self._context.receive()

    def close(self) -> None:
        self._timer.cancel()
        self._context.close()

    def _look(self) -> None:
        """Continue after a pause: has the response left? Or receive again after a failure."""
        try:
            done = self._context.has_sent()
        except pynng.NNGException:
            done = True  # the sender has disconnected
        if not done and trio.current_time() < self._deadline:
            self._wait(min(2 * self._pause, PAUSES[1]))
            return
        if not done:
            log.warning("closed a connection that accepts no answers")
            self._context.stop_sending()
            self._server.connections.close(self._pipe_id)
        self._context.receive()

    def _wait(self, pause: float) -> None:
        self._pause = pause
        self._timer = self._server.scheduler.at(trio.current_time() + pause, self._look)

    def _failed(self, error: pynng.NNGException) -> None:
        if isinstance(error, pynng.Closed):
            self._context.close()
        else:  # out of memory, for example
            log.warning("cannot receive: %s", str(error).lower())
            self._wait(_PAUSE_AFTER_FAILURE)

    def _received(self, request: bytes, pipe_id: int) -> None:
        self._pipe_id = pipe_id
        self._server.connections.used(pipe_id)
        name = self._server.sender_by(pipe_id)
        if name == "":
            self._context.receive()
            return
        try:
            promise = self._handler(request, None if name is None else Certified(name))
        except Exception as error:
            promise = Promise.failed(error)
        promise.when_done(self._answer)

    def _answer(self, promise: Promise[bytes | None]) -> None:
        try:
            answer = promise.result()
        except Exception:
            log.exception("a request could not be handled")
            answer = None
        if answer is not None and len(answer) > self._server.max_message_bytes:
            log.error(
                "an answer of %d bytes was not sent: the limit is %d",
                len(answer),
                self._server.max_message_bytes,
            )
            answer = None
        try:
            if answer is not None and not self._context.send(answer):
                self._deadline = trio.current_time() + ANSWER_TIMEOUT
                self._wait(PAUSES[0])
                return
        except pynng.NNGException:
            pass  # the sender has disconnected
        self._context.receive()


class Server:
    """Answers requests at one address. Messages have at most `max_message_bytes`."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        max_message_bytes: int,
        max_connections: int = MAX_CONNECTIONS,
    ) -> None:
        self.scheduler = scheduler
        self.max_message_bytes = max_message_bytes
        self._socket = pynng.Rep0(recv_max_size=max_message_bytes + _ROUTING_BYTES)
        self.connections = Connections(self._socket, max_connections)
        self._listener: pynng.Listener | None = None
        self._is_encrypted = False
        self._receivers: list[Receiver] = []

    async def listen(self, address: str, credentials: Credentials | None) -> str:
        """Listen on `address` and return it; port 0 is replaced by the port that was free.

        If the server already listens, it first closes that listener and its connections. Raises
        AddressInUse, CannotListen.
        """
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        try:
            if address.startswith(tls.SCHEME):
                assert credentials is not None, "the configuration ensures this"
                self._socket.tls_config = tls.listening(credentials)
                self._is_encrypted = True
            if address.startswith(addresses.IPC):
                self._keep_private(address)
            # In a thread, because a host name is looked up.
            listener = await trio.to_thread.run_sync(self._socket.listen, address)
        except pynng.AddressInUse as error:
            raise AddressInUse(
                f"cannot listen on {address}: it is in use by another program; stop that, or set"
                " another `listen` address"
            ) from error
        except pynng.AddressInvalid as error:
            raise CannotListen(
                f"cannot listen on {address}: this host has no such address, or cannot resolve the"
                " name; correct `listen`"
            ) from error
        except pynng.TryAgain as error:
            raise CannotListen(
                f"cannot listen on {address}: the name cannot be resolved now; check DNS, or use an"
                " IP address"
            ) from error
        except pynng.NNGException as error:
            raise CannotListen(f"cannot listen on {address}: {str(error).lower()}") from error
        self._listener = listener
        return str(listener.url)

    def _keep_private(self, address: str) -> None:
        """Let only this user open the socket. nng replaces a socket on which nobody answers, but it
        would also replace any other file. Raises CannotListen."""
        path = Path(address.removeprefix(addresses.IPC))
        if path.exists() and not path.is_socket():
            raise CannotListen(f"cannot listen on {path}: this file is not a socket; move it away")
        check_err(lib.nng_socket_set_int(self._socket.socket, b"ipc:permissions", 0o600))

    def answer(self, handler: Handler, receivers: int) -> None:
        """Handle up to `receivers` requests at a time, until closed."""
        self._receivers = [Receiver(self, self._socket, handler) for _ in range(receivers)]

    def sender_by(self, pipe_id: int) -> str | None:
        """The name in the sender's certificate; empty if it has disconnected; None without TLS."""
        return self.connections.name_of(pipe_id) or "" if self._is_encrypted else None

    def close(self) -> None:
        for receiver in self._receivers:
            receiver.close()
        self._socket.close()
