"""The agent's extensions of the client library's lock and network classes."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
from dataclasses import replace

from raftd.client.blocking import BlockingNetwork, run
from raftd.client.deadline import Deadline
from raftd.client.locks import AsyncLock
from raftd.workloads.status import QueueStatus


class SignallingNetwork(BlockingNetwork):
    """Its sockets send SIGURG when a reply arrives, so that a renewal ends `Host.pause`. Unlike
    SIGIO, that signal is ignored by default."""

    def _open(self, path: str, deadline: Deadline) -> socket.socket:
        connected = super()._open(path, deadline)
        fcntl.fcntl(connected, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(connected, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(connected, fcntl.F_SETFL, os.O_ASYNC)
        return connected


class QueuePlace(AsyncLock):
    """This host's entry in the queue for the lock. Its lease outlives this process."""

    state = ""
    """The status text that was last published. Empty just after the lease was resumed."""
    is_state_in_doubt = False
    """Whether a later write of the status has failed. That write may still take effect."""

    @property
    def status(self) -> QueueStatus:
        return QueueStatus.of(self.state)

    @property
    def lease(self) -> int:
        return self.id

    @property
    def is_behind_holder(self) -> bool:
        """Whether the node has reported that other hosts are ahead in the queue. This is False for
        the holder, and also while the node does not know the position yet."""
        return self.waiting is not None

    @property
    def is_direct(self) -> bool:
        return self._state.direct

    def set_state(self, state: str) -> None:
        self.state = state
        if state and self._lock_request:  # resuming the session recreates a deleted key
            self._lock_request = replace(self._lock_request, process=state)

    def set_reserve(self, seconds: float) -> None:
        """Count the lease as lost this long before `until`."""
        self._reserve = seconds

    def abandon(self, reason: str) -> None:
        """Count the lease as lost from now on, even if it is renewed again."""
        self._mark_lost(reason)

    def inherit(self, token: int) -> None:
        """Assume that the lock still has this token, until the node reports another place."""
        self._token = token

    def extend_deadline(self, until: float) -> None:
        """Use a deadline that the cluster has promised for this lease on another connection."""
        if self._lost is None and until > self._state.until:
            self._state = replace(self._state, until=until)

    def wait_for_lock(self, seconds: float) -> bool:
        """Return whether this host has the lock within this time. Raises LeaseLost."""
        return run(self.acquire(seconds))

    def wait_for_loss(self, seconds: float) -> None:
        """Sleep for this long. Raises LeaseLost."""
        run(self.wait(seconds))

    def confirm(self) -> float:
        """Return the lease's deadline. Raises LeaseLost if the set must be stopped."""
        run(self.check())
        return self._state.until  # `until` would read further replies, which could report a loss

    def release(self) -> None:
        run(self.aclose())
