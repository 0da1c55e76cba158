"""`LagCheck.check` reports whether this node, or one of its followers, has long been behind."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import trio

from raftd.findings import Finding, finding
from raftd.node.admin.log_view import LogView
from raftd.node.core import Core
from raftd.node.diagnosis.host import show_journal
from raftd.quantities import duration
from raftd.storage.errors import StorageError

BEHIND_MS = 30_000


class Behind(NamedTuple):
    """At the trio time `since`, a member had not reached `commit_index`."""

    commit_index: int
    since: float


class Lags(NamedTuple):
    """The findings about members that lag behind. `Vitals` explains the last two fields."""

    certain: list[Finding]
    by_clock: list[Finding]
    next_entry_bytes: dict[str, int]


class LagCheck:
    def __init__(self, core: Core, log: LogView) -> None:
        self._core = core
        self._log = log
        self._seen_behind: dict[str, Behind] = {}

    async def check(self) -> Lags:
        now = trio.current_time()
        commit_index = self._core.state.commit_index
        lags = Lags([], [], {})
        seen_behind = {}
        for name, reached in list(self._reached()):
            index = max(reached, self._core.machine.began_at - 1)
            if index >= commit_index:
                continue
            behind = self._seen_behind.get(name)
            if behind is None or index >= behind.commit_index:
                behind = Behind(commit_index, now)
            seen_behind[name] = behind
            await self._add(lags, name, index, watched_ms=int((now - behind.since) * 1000))
        self._seen_behind = seen_behind
        return lags

    def _reached(self) -> Iterator[tuple[str, int]]:
        """Yield the index that this node has applied, and those that its followers have saved."""
        state = self._core.state
        yield state.name, self._core.machine.last_applied
        for name, progress in state.progress.items():
            # A new leader does not know a match yet, but assumes one until it is rejected.
            yield name, progress.match_index or progress.next_index - 1

    async def _add(self, lags: Lags, name: str, index: int, watched_ms: int) -> None:
        """Add a finding to `lags` if the member has been behind for too long. If this node has not
        observed the member for that long, the age of the entry after `index` decides."""
        state = self._core.state
        verb = "applied" if name == state.name else "saved"
        cause = f"the node has not {verb} entries {index + 1} to {state.commit_index}"
        if index + 1 < state.log.first_index:
            lags.certain.append(_behind(name, f"{cause} and needs a snapshot"))
            return
        with suppress(StorageError, OSError):  # a status request must not crash the node
            for entry in await self._log.entries(index + 1, 1):
                if name != state.name:
                    lags.next_entry_bytes[name] = entry.size
                age_ms = int(self._core.wall_clock() * 1000) - entry.time_ms
                if watched_ms > BEHIND_MS:
                    cause += f" for at least {duration(watched_ms)}"
                    lags.certain.append(_behind(name, cause))
                elif age_ms > BEHIND_MS:
                    cause += f"; the first is {duration(age_ms)} old"
                    lags.by_clock.append(_behind(name, cause))


def _behind(name: str, cause: str) -> Finding:
    return finding("follower-behind", name, cause, show_journal(name), name)
