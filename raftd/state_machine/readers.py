"""`Readers`: a pool of read-only connections, which is paused while the file is replaced."""

from __future__ import annotations

import contextlib
import sqlite3
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from time import perf_counter

from raftd.state_machine import database

_IDLE_LIMIT = 4
SLICE_S = 0.01
SLICE_BYTES = 256 << 10
"""After this time, or this many bytes of results, a thread passes them on to the clients."""


def first_answers(answers: Iterator[bytes]) -> list[bytes]:
    """Take as many answers as fit into one slice, and at least one."""
    taken, size, end = [], 0, perf_counter() + SLICE_S
    for answer in answers:
        taken.append(answer)
        size += len(answer)
        if size >= SLICE_BYTES or perf_counter() > end:
            break
    return taken


class Readers:
    """Hands out read-only connections to the database at `path`, and keeps a few open.

    While `is_lost` is true, the path leads to another file or to none, and readers share the
    connections that are already open."""

    def __init__(self, path: Path, is_lost: Callable[[], object]) -> None:
        self._path = path
        self._is_lost = is_lost
        self._changed = threading.Condition()
        self._idle: list[sqlite3.Connection] = []
        self._in_use = 0
        self._paused = False
        self._closed = False

    @contextlib.contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """Lend a connection for one read. Wait first if readers are paused."""
        with self._changed:
            self._changed.wait_for(self._can_lend)
            if self._closed:
                raise ValueError("the state is closed")
            connection = self._idle.pop() if self._idle else None
            self._in_use += 1
        try:
            if connection is None:
                connection = database.connect(self._path, mode="ro")
            yield connection
        finally:
            with self._changed:
                self._in_use -= 1
                keep = len(self._idle) < _IDLE_LIMIT and not self._paused and not self._closed
                if connection is not None:
                    if keep:
                        self._idle.append(connection)
                    else:
                        connection.close()
                self._changed.notify_all()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Wait for running reads, close all connections, and block new reads until exit."""
        with self._changed:
            self._paused = True
            self._changed.wait_for(lambda: not self._in_use)
            self._close_idle()
        try:
            yield
        finally:
            with self._changed:
                self._paused = False
                self._changed.notify_all()

    def close(self) -> None:
        """Wait for running reads to finish, and reject new ones."""
        with self._changed:
            self._closed = True
            self._changed.wait_for(lambda: not self._in_use)
            self._close_idle()

    def _can_lend(self) -> bool:
        return not (self._paused or (self._in_use and not self._idle and self._is_lost()))

    def _close_idle(self) -> None:
        while self._idle:
            self._idle.pop().close()
