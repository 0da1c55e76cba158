"""`Crashes`: detects a crash loop, which systemd hides by restarting the service each time.

A crash is a run of a unit that systemd has logged as failed, and has then restarted automatically.
A clean exit lacks the first message, and a restart by an administrator lacks the second. The
journal is the only record of both, because systemd resets a unit's result at each restart. It is
read only after a unit of the set has started or stopped.

The property `NRestarts` cannot be used, because it also counts restarts after a clean exit.
"""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from raftd.ha.local.command import Command
from raftd.ha.local.host import Host
from raftd.ha.local.settings import CrashLimit
from raftd.quantities import duration

FAILED = "d9b373ed55a64feb8242e02dbe79a49c"
"""The MESSAGE_ID of "Failed with result": see `journalctl --list-catalog`."""
RESTARTED = "5eb03494b6584870a536b337290809b3"
"""The MESSAGE_ID of "Scheduled restart job"."""
SETTLE_S = 1.0
"""The time that journald gets to store a message. It also limits how often the journal is read."""
TIMEOUT_S = 20.0
"""A query of the journal is killed after this time."""
RECENT_S = 30.0
"""A crash loop counts only for this long after its last crash, so a recovered set does not move."""
_MAX_MESSAGES = 1000


class _Message(msgspec.Struct, frozen=True, rename="upper"):
    """A line in the output of a `JournalQuery`."""

    message_id: str
    invocation_id: str


class Crashes:
    """Counts the crashes since this host started the set. Call `poll` often; it never blocks."""

    def __init__(self, limit: CrashLimit, host: Host) -> None:
        self._limit = limit
        self._host = host
        self._began = host.now()
        self._invocations: Sequence[str] | None = None
        """The units' invocation IDs at the last `poll`. systemd assigns a new ID to each run."""
        self._seen: dict[str, float] = {}
        """When each crash was first seen, by the id of the invocation that crashed."""
        self._due = math.inf
        """When to read the journal next."""
        self._query: Command | None = None
        self._query_deadline = 0.0

    @property
    def failure(self) -> str:
        """A description of the crash loop, or an empty string if there is none."""
        max_crashes = self._limit.max_crashes
        window_s = self._limit.window_s
        now = self._host.now()
        crash_times = [seen_at for seen_at in self._seen.values() if seen_at > now - window_s]
        if not crash_times or len(crash_times) < max_crashes:
            return ""
        if max(crash_times) < now - RECENT_S:
            return ""
        window = duration(round(window_s * 1000))
        return f"has failed ({max_crashes} or more crashes in {window})"

    def poll(self, units: Sequence[str], invocations: Sequence[str]) -> None:
        """Start or collect a journal query, if one is due.

        `invocations` must change whenever one of the `units` starts or stops."""
        now = self._host.now()
        has_changed = self._invocations is not None and self._invocations != invocations
        if has_changed and self._limit.max_crashes:
            self._due = min(self._due, now + SETTLE_S)
        self._invocations = invocations

        if self._query is None:
            if now >= self._due:
                self._start_query(units, now)
        elif self._query.has_exited() or now >= self._query_deadline:
            self._finish_query(self._query, now)

    def _start_query(self, units: Sequence[str], now: float) -> None:
        """Query the messages within the crash window, but none from before the set's start."""
        since_s = min(now - self._began, self._limit.window_s)
        self._due = math.inf
        self._query_deadline = now + TIMEOUT_S
        self._query = self._host.fork(JournalQuery(units, since_s))

    def _finish_query(self, query: Command, now: float) -> None:
        """Update the known crashes from a query that has exited or timed out."""
        is_complete = query.status == 0
        crashes = crashed(self.close())
        if not is_complete:
            # The output of a failed query may lack crashes, so those that are known are kept.
            crashes.update(self._seen)
        self._seen = {invocation: self._seen.get(invocation, now) for invocation in crashes}

    def close(self) -> str:
        """End the query of the journal, if there is one, and return its output."""
        query = self._query
        if query is None:
            return ""
        self._query = None
        return query.close()


class JournalQuery:
    """The work of a child process, which prints the two kinds of messages as JSON lines."""

    def __init__(self, units: Sequence[str], since_s: float) -> None:
        self.units = units
        self.since_s = since_s

    def __call__(self) -> None:
        """Replace this child process with journalctl, for the last `since_s` seconds."""
        # journalctl requires a match for each field, and accepts any of the values given for it.
        words = [
            "journalctl",
            "--quiet",
            "--boot",
            "--output=json",
            f"--lines={_MAX_MESSAGES}",
            "--output-fields=MESSAGE_ID,INVOCATION_ID",
            f"--since=-{self.since_s:.3f}s",
            "_PID=1",
            f"MESSAGE_ID={FAILED}",
            f"MESSAGE_ID={RESTARTED}",
        ]
        words += [f"UNIT={unit}" for unit in self.units]
        os.dup2(2, 1)  # `Command` collects only standard error.
        os.execvp(words[0], words)  # noqa: S606


def crashed(journal: str) -> set[str]:
    """Return the IDs of the invocations that have both failed and been restarted, given the output
    of a `JournalQuery`."""
    messages = []
    for line in journal.splitlines():
        with suppress(ValueError):  # a warning of journalctl, or a truncated line
            messages.append(msgspec.json.decode(line, type=_Message))
    failed = {message.invocation_id for message in messages if message.message_id == FAILED}
    restarted = {message.invocation_id for message in messages if message.message_id == RESTARTED}
    return failed & restarted
