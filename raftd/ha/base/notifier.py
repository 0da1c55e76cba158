"""`Notifier`: notifies systemd without waiting for it."""

from __future__ import annotations

from contextlib import suppress

from raftd.ha.base.notify import notify
from raftd.ha.base.worker import Worker


class Notifier(Worker):
    """Sends notifications to systemd. If systemd's queue is full, a thread waits for room.

    After a stall, systemd empties the queue before it looks at timers. Only a message that is
    already waiting therefore keeps systemd's watchdog from killing this process."""

    _newest = ""

    def send(self, message: str) -> None:
        """Send the process's complete state. It replaces any message that is still unsent."""
        self._newest = message
        with suppress(OSError):
            if not self.backlog:
                with suppress(BlockingIOError):  # systemd's queue is full.
                    notify(message, timeout_s=0)
                    return
            # One call may be blocked with an older message. A second call then sends the newest.
            if self.backlog < 2:
                self.submit(self._wait_and_send)

    def _wait_and_send(self) -> None:
        with suppress(OSError):
            notify(self._newest)
