"""The Varlink socket: `serve` listens, gives each client a `Connection`, and cleans up at the end.

If the daemon has too many open files, new clients wait. When the server is cancelled, it stops
listening, gives the calls under way a short time to end, and removes the socket file.
"""

from __future__ import annotations

import ctypes
import logging
import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import trio

from raftd.api.base.access import Caller
from raftd.api.base.budget import Budget
from raftd.api.base.limits import Limits
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.time_slice import TimeSlice
from raftd.scheduler.turns import Owner, Turns
from raftd.varlink import message, protocol
from raftd.varlink.connection import Connection
from raftd.varlink.handlers import Handlers
from raftd.varlink.handlers.call import Call
from raftd.varlink.socket_file import SocketError, SocketFile, SocketInUse

__all__ = ["Limits", "SocketError", "SocketInUse", "owner_of", "serve"]

logger = logging.getLogger("raftd.varlink")

_CREDENTIALS = struct.Struct("iII")
_RETRY_SECONDS = 0.1
_TRIM_SECONDS = 10.0
_WARNING_SECONDS = 60.0
_ACCEPT_BATCH = 256
"""Clients take turns only after they have left the kernel's queue."""
_START_BATCH = 16
"""Starting a connection takes much longer than accepting it, and all other work waits. With far
fewer, hundreds of new clients of a busy node would wait for seconds."""


def owner_of(connection: socket.socket) -> Owner:
    """Return the user and process that connected: SO_PEERCRED in unix(7)."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid, uid, _ = _CREDENTIALS.unpack(credentials)
    return Owner(uid, pid)


async def serve(
    scheduler: Scheduler,
    socket_path: Path,
    handlers: Handlers,
    *,
    group: str | None = None,
    limits: Limits | None = None,
    owner_of: Callable[[socket.socket], Owner] = owner_of,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until cancelled. Raises SocketError, SocketInUse.

    `task_status` reports the start as soon as clients can connect.
    """
    file = SocketFile(socket_path, group)
    server = _Server(scheduler, handlers, limits or Limits(), owner_of)
    try:
        async with trio.open_nursery() as nursery:
            # A cancelled `start` would wait for this task, which only `server.stop` ends.
            with trio.CancelScope(shield=True):
                await nursery.start(server.run_connections)
            try:
                logger.info("serving %s", socket_path)
                task_status.started()
                await server.accept(file.socket)
            finally:
                file.close()
                server.begin_accepted()
                server.stop()
    finally:
        file.close()


class _Server:
    def __init__(
        self,
        scheduler: Scheduler,
        handlers: Handlers,
        limits: Limits,
        owner_of: Callable[[socket.socket], Owner],
    ) -> None:
        self._handlers = handlers
        self._limits = limits
        self._owner_of = owner_of
        self._budget: Budget[Connection] = Budget(scheduler, limits)
        self._accepted: Turns[Connection] = Turns()
        """Accepted connections whose tasks have not been started."""
        self._nursery: trio.Nursery
        self._client_left = trio.Event()
        self._stopped = trio.Event()
        self._grace = trio.CancelScope(shield=True)
        self._too_many = protocol.CallError(
            protocol.TOO_MANY_CONNECTIONS, {"limit": limits.connections}
        )
        self._silent_until = -_WARNING_SECONDS

    async def run_connections(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Run the connections. They continue for a short time after `serve` is cancelled."""
        with self._grace:
            async with trio.open_nursery() as readers:
                readers.start_soon(self._return_memory)
                async with trio.open_nursery() as self._nursery:
                    task_status.started()
                    await self._stopped.wait()
                readers.cancel_scope.cancel()

    async def _return_memory(self) -> None:
        """Return memory to the kernel after clients have left. Large calls and replies leave holes
        in the heap, which glibc would keep."""
        libc = ctypes.CDLL(None)
        while True:
            await self._client_left.wait()
            await trio.sleep(_TRIM_SECONDS)
            self._client_left = trio.Event()
            libc.malloc_trim(0)

    def stop(self) -> None:
        self._grace.deadline = trio.current_time() + self._limits.grace
        self._stopped.set()
        for connection in self._budget.connections:
            connection.stop()

    async def accept(self, listener: socket.socket) -> None:
        while True:
            if self._accepted:
                await trio.lowlevel.checkpoint()
            else:
                await trio.lowlevel.wait_readable(listener)
            try:
                for _ in TimeSlice().steps(_ACCEPT_BATCH):
                    self._add(listener.accept()[0])
            except (BlockingIOError, ConnectionAbortedError):
                pass
            except OSError as error:  # usually too many open files, which is temporary
                self._warn("cannot accept connections: %s", error.strerror)
                await trio.sleep(_RETRY_SECONDS)
            self.begin_accepted(_START_BATCH)

    def begin_accepted(self, most: int = sys.maxsize) -> None:
        while self._accepted and most > 0:
            self._nursery.start_soon(self._run, self._accepted.next())
            most -= 1

    def _add(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        owner = self._owner_of(sock)
        if self._budget.is_full and not self._make_room(owner):
            with sock, suppress(OSError):  # the client may have left
                sock.send(message.encode_error(self._too_many))
            return
        call = Call(Caller.of(owner))
        budget = self._budget
        connection = Connection(
            sock, owner, self._handlers, call, budget.limits, budget.memory, budget.poller
        )
        budget.add(connection)
        self._accepted.add(connection)

    def _make_room(self, newcomer: Owner) -> bool:
        """Close a connection of the process that has the most connections. Return False, and close
        nothing, if that process is `newcomer`."""
        oldest = self._budget.to_replace(newcomer)
        most = newcomer if oldest is None else oldest.owner
        self._warn(
            "connection limit of %d reached: process %d of user %d has %d connections",
            self._limits.connections,
            most.pid,
            most.uid,
            self._budget.of_process[most],
        )
        if oldest is not None:
            self._budget.discard(oldest)
            oldest.end(self._too_many)
        return oldest is not None

    async def _run(self, connection: Connection) -> None:
        try:
            await connection.run()
        except* AssertionError:
            raise  # the daemon's state may be wrong, so it must stop
        except* Exception as failures:
            logger.exception("a client connection failed unexpectedly", exc_info=failures)
        finally:
            self._budget.discard(connection)
            self._client_left.set()

    def _warn(self, template: str, *arguments: object) -> None:
        """Log a warning, at most once a minute: clients that try again must not fill the log."""
        now = trio.current_time()
        if now >= self._silent_until:
            self._silent_until = now + _WARNING_SECONDS
            logger.warning(template, *arguments)
