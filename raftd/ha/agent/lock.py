"""The agent's extensions of the client library's lock and network classes."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
from dataclasses import replace

from raftd.client.blocking import BlockingNetwork
from raftd.client.deadline import Deadline
from raftd.client.locks import AsyncLock


class SignallingNetwork(BlockingNetwork):
    """Its sockets send SIGURG when a reply arrives, so that a renewal ends `Host.pause`. Unlike
    SIGIO, that signal is ignored by default."""

    def _open(self, path: str, deadline: Deadline) -> socket.socket:
        connected = super()._open(path, deadline)
        fcntl.fcntl(connected, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(connected, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(connected, fcntl.F_SETFL, os.O_ASYNC)
        return connected


class Lock(AsyncLock):
    """A lock whose holder can be replaced by another process, and whose reserve can change."""

    @property
    def is_direct(self) -> bool:
        return self._state.direct

    @property
    def checked_until(self) -> float:
        """`until` without reading further replies, one of which could report a loss."""
        return self._state.until

    def extend_deadline(self, until: float) -> None:
        if self._lost is None and until > self._state.until:
            self._state = replace(self._state, until=until)

    def inherit(self, token: int) -> None:
        self._token = token

    def set_reserve(self, seconds: float) -> None:
        self._reserve = seconds
