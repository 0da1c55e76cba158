"""`Connections`: tracks the open connections of an nng socket, and limits their number.

nng accepts every connection. At the limit, the connection that has been idle longest is closed.
Members use theirs constantly, so a flood of connections cannot lock them out.

pynng 0.9 has its own table (Socket.pipes). But nng may report that a connection is ready after it
has reported its end, and then that table keeps the connection forever.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Callable

import msgspec
import pynng
from pynng import lib

log = logging.getLogger("raftd.transport")


class Connection(msgspec.Struct):
    """An open nng connection."""

    pipe: pynng.Pipe
    listener: int
    """nng's number of the listener that has accepted it."""
    dialer: int
    """nng's number of the dialer that has opened it."""
    sender: str | None = None
    """The sender of its first request. Empty if that is unreadable, None before any request."""


class Connections:
    """At most `limit` connections at a time. nng reports them from its own threads."""

    def __init__(self, socket: pynng.Socket, limit: int) -> None:
        """`socket` must not listen or connect yet."""
        self._limit = limit
        self._lock = threading.Lock()
        self._pipes: dict[int, Connection] = {}
        self._closed = 0
        self.on_closed: Callable[[Connection], object] = bool
        """Called in one of nng's threads after a connection has closed."""
        socket.add_pre_pipe_connect_cb(self._added)
        socket.add_post_pipe_connect_cb(self._established)
        socket.add_post_pipe_remove_cb(self._removed)

    def __len__(self) -> int:
        return len(self._pipes)

    def used(self, pipe_id: int) -> Connection | None:
        """Mark a connection as just used, and return it. Return None if it is closed."""
        with self._lock:
            if (known := self._pipes.pop(pipe_id, None)) is not None:
                self._pipes[pipe_id] = known
            return known

    def last_of(self, sender: str) -> Connection | None:
        """Return the connection on which the latest request of `sender` arrived."""
        with self._lock:
            return next((c for c in reversed(self._pipes.values()) if c.sender == sender), None)

    def close(self, pipe_id: int) -> None:
        with self._lock:
            known = self._pipes.get(pipe_id)
        if known is not None:
            _close(known.pipe)

    def _added(self, pipe: pynng.Pipe) -> None:
        added = Connection(
            pipe,
            listener=lib.nng_listener_id(lib.nng_pipe_listener(pipe.pipe)),
            dialer=lib.nng_dialer_id(lib.nng_pipe_dialer(pipe.pipe)),
        )
        with self._lock:
            self._pipes[pipe.id] = added
            if len(self._pipes) <= self._limit:
                return
            idlest = self._pipes.pop(next(iter(self._pipes)))
            self._closed += 1
            count = self._closed
        _close(idlest.pipe)
        if count & (count - 1) == 0:
            log.warning(
                "more than %d peer connections: closed the one that was idle longest (%d so far);"
                " `ss -tn` shows where they come from",
                self._limit,
                count,
            )

    def _established(self, pipe: pynng.Pipe) -> None:
        with self._lock:
            known = pipe.id in self._pipes
        if not known:
            # pynng holds its lock while it calls this method.
            pipe.socket._pipes.pop(pipe.id, None)  # noqa: SLF001

    def _removed(self, pipe: pynng.Pipe) -> None:
        with self._lock:
            known = self._pipes.pop(pipe.id, None)
        if known is not None:
            self.on_closed(known)


def _close(pipe: pynng.Pipe) -> None:
    with contextlib.suppress(pynng.NNGException):
        pipe.close()
