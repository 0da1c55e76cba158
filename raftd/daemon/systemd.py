"""`ServiceManager`: reports to systemd (sd_notify(3)). Without systemd it does nothing."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import sdnotify
import trio

from raftd.node.admin.reports import NodeReport
from raftd.scheduler.scheduler import Scheduler, Timer

STATUS_INTERVAL = 1.0
"""Seconds between two updates of the status line."""
FEED_INTERVAL = 0.25
"""The most seconds between two feedings of the watchdog. Its timeout also runs while the whole host
is paused, so the longest pause that a node survives is the timeout minus this interval."""
RETRY_INTERVAL = 0.05


class ServiceManager:
    """Messages to systemd: readiness, a status line, the watchdog.

    No method blocks. While systemd's queue is full, the newest message of each kind waits here."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._unsent: dict[str, str] = {}
        """The messages by their first variable, oldest first."""
        self._retry = Timer(bool)
        self._feeder = threading.Thread()
        self._notifier = None
        if os.environ.get("NOTIFY_SOCKET"):
            with suppress(OSError):
                self._notifier = sdnotify.SystemdNotifier(debug=True)  # raises its errors
                self._notifier.socket.setblocking(False)

    def close(self) -> None:
        if self._notifier is not None:
            self._notifier.socket.close()

    def _notify(self, message: str) -> None:
        kind = message.partition("=")[0]
        self._unsent.pop(kind, None)
        self._unsent[kind] = message
        self._send()

    def _send(self) -> None:
        self._retry.cancel()
        while self._unsent and self._notifier is not None:
            kind, message = next(iter(self._unsent.items()))
            try:
                # sdnotify encodes as Latin-1, but systemd requires UTF-8.
                self._notifier.notify(message.encode(errors="replace").decode("latin-1"))
            except BlockingIOError:
                self._retry = self._scheduler.at(trio.current_time() + RETRY_INTERVAL, self._send)
                if "WATCHDOG" in self._unsent and not self._feeder.is_alive():
                    self._feeder = threading.Thread(target=_wait_and_feed, daemon=True)
                    with suppress(RuntimeError):
                        self._feeder.start()
                return
            except OSError:
                pass  # nobody listens any more
            del self._unsent[kind]

    def ready(self) -> None:
        self._notify("READY=1")

    def reloading(self) -> None:
        now_us = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._notify(f"RELOADING=1\nMONOTONIC_USEC={now_us}")

    def stopping(self, extra_s: float) -> None:
        """Report the shutdown. `extra_s` is how long a leadership transfer may take."""
        self._notify(
            f"STOPPING=1\nSTATUS=stopping\nEXTEND_TIMEOUT_USEC={int((extra_s + 10) * 1e6)}"
        )

    async def report_status(self, describe: Callable[[], str]) -> None:
        """Keep the status line of `systemctl status` up to date with `describe()`."""
        told = ""
        while self._notifier is not None:
            line = describe()
            if line != told:
                self._notify(f"STATUS={line}")
                told = line
            await trio.sleep(STATUS_INTERVAL)

    async def feed_watchdog(self, alive: Callable[[], bool]) -> None:
        """Send the keep-alives that WATCHDOG_USEC requires, whenever `alive()` is true."""
        microseconds = os.environ.get("WATCHDOG_USEC", "")
        if not microseconds.isdecimal() or int(microseconds) == 0:
            return
        timeout_s = int(microseconds) / 1e6
        interval_s = min(FEED_INTERVAL, timeout_s / 3)
        while True:
            if alive():
                self._notify("WATCHDOG=1")
                await trio.sleep(interval_s)
            else:
                # After a pause, this task can run before the node has handled its overdue timers.
                await trio.sleep(RETRY_INTERVAL)


def _wait_and_feed() -> None:
    """Feed the watchdog as soon as systemd's queue has room. After a stall, systemd empties the
    queue and then kills the services that are overdue, sooner than the next retry."""
    with suppress(OSError), sdnotify.SystemdNotifier(debug=True).socket as connection:
        connection.send(b"WATCHDOG=1")


def status_line(report: NodeReport) -> str:
    """Return one line with the role, term, leader and lag, and the problem if there is one."""
    line = f"{report.role} in term {report.term}"
    if report.role == "leader":
        line += f", {_followers(report)}"
        if not report.has_quorum:
            line += ", no quorum"
    elif report.leader is None:
        line += ", no leader"
    else:
        line += f", leader {report.leader}, {_lag(report)}"
    if report.problem is not None:
        line += f"; {report.problem}"
    return " ".join(line.split())


def _followers(report: NodeReport) -> str:
    """Describe how far the slowest follower is behind."""
    if not report.peers:
        return "no other members"
    last = min(report.peers, key=lambda peer: peer.match_index)
    if not last.match_index:
        return f"lag of {last.name} unknown"
    behind = report.missing(last.match_index)
    return "all others up to date" if not behind else f"{last.name} {behind} entries behind"


def _lag(report: NodeReport) -> str:
    entries = report.last_index - max(report.applied_index, report.snapshot_index)
    return "up to date" if entries <= 0 else f"{entries} entries to apply"
