"""`Examination.vitals` collects this node's local findings and measurements for a status."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio
from msgspec.structs import replace

from raftd.config import shared
from raftd.findings import CLUSTER, Finding, finding
from raftd.node.admin.log_view import LogView
from raftd.node.admin.reports import Vitals
from raftd.node.core import Core
from raftd.node.diagnosis import host, units
from raftd.node.health import STALLED
from raftd.node.peers.peers import Peers
from raftd.quantities import duration
from raftd.storage.errors import StorageError
from raftd.transport.troubles import loses_large

DISK_TIMEOUT_S = 0.1
"""The longest time that a status request waits for a disk."""
BACKUPS_TIMEOUT_S = 5.0
BEHIND_MS = 30_000
SLOW_WINDOW_S = 300.0
ELECTIONS, ELECTIONS_WINDOW_S = 3, 900.0
_SHOW_DISKS = "iostat -dx 1 5"

Warnings = Callable[[], dict[str, str | None]]


class Behind(NamedTuple):
    """At the trio time `since`, a member had not reached `commit_index`."""

    commit_index: int
    since: float


class Lags(NamedTuple):
    """The findings about members that lag behind. `Vitals` explains the last two fields."""

    certain: list[Finding]
    by_clock: list[Finding]
    next_entry_bytes: dict[str, int]


class Examination:
    """Examines this node on demand.

    Each function in `warnings` returns the warnings of another component, by finding code.
    `elections` returns the number of unplanned elections within the given number of seconds."""

    def __init__(
        self,
        core: Core,
        peers: Peers,
        log: LogView,
        warnings: Sequence[Warnings],
        elections: Callable[[float], int],
    ) -> None:
        self._core = core
        self._name = core.state.name
        self._peers = peers
        self._log = log
        self._warnings = warnings
        self._elections = elections
        self._from_disks: list[Finding] = []
        """The result of the last disk check. If a check is slow, the next status reports it."""
        self._from_backups: list[Finding] = []
        self._lags = Lags([], [], {})
        self._seen_behind: dict[str, Behind] = {}
        self._one_thread = trio.CapacityLimiter(1)
        self._check_done: trio.Event | None = None
        """Set when the running disk check completes. None while no check is running."""
        self.rehearse: Callable[[bool], Awaitable[list[Finding]]] | None = None
        """Returns the findings about the next start. Its argument is `is_local`."""

    @property
    def warning(self) -> str | None:
        """The first warning about a node that otherwise works, or None."""
        return next((cause for _, cause in self._warned()), None)

    def _warned(self) -> list[tuple[str, str]]:
        return [(code, cause) for ask in self._warnings for code, cause in ask().items() if cause]

    async def vitals(self, *, is_local: bool = False) -> Vitals:
        """Examine the node. If the status `is_local`, findings can block a reboot of this host."""
        if self._check_done is None:
            self._check_done = trio.Event()
            self._core.scheduler.in_task(self._check_disks, self._check_done)
        done, deadline = self._check_done, trio.current_time() + DISK_TIMEOUT_S
        rehearsed = [] if self.rehearse is None else await self.rehearse(is_local)
        found = [each if is_local else replace(each, blocks_reboot=False) for each in rehearsed]
        with trio.move_on_at(deadline):
            await done.wait()
        peers, now = self._peers, trio.current_time()
        return Vitals(
            (*self._problems(), *self._symptoms(), *self._from_disks, *self._from_backups, *found),
            {name: int((now - time) * 1000) for name, time in peers.heard.items()},
            {name: why for name in self._core.state.peers if (why := self._trouble_with(name))},
            {name: str(value) for name, value in shared.of_node(self._core.settings).items()},
            tuple(self._lags.by_clock),
            self._lags.next_entry_bytes,
        )

    def _trouble_with(self, name: str) -> str | None:
        """Return why calls to a member fail. Lost large messages are ignored once the member has
        all entries."""
        why = self._peers.trouble_with(name)
        state = self._core.state
        is_behind = (
            name in state.progress and state.progress[name].match_index < state.log.last_index
        )
        return None if why is not None and loses_large(why) and not is_behind else why

    async def _check_disks(self, done: trio.Event) -> None:
        core, in_thread = self._core, self._core.scheduler.in_thread
        found = await in_thread(self._examine_host, core.disk.size_bytes)
        self._lags = await self._check_lags()
        self._from_disks = found + self._lags.certain
        backups = []
        if await in_thread(host.has_backups, self._name):
            backups = self._from_backups
            # They may be on a network file system that hangs. The node must still be able to stop.
            with trio.move_on_after(BACKUPS_TIMEOUT_S):
                backups = await trio.to_thread.run_sync(
                    host.backups,
                    self._name,
                    core.wall_clock(),
                    abandon_on_cancel=True,
                    limiter=self._one_thread,
                )
        self._from_backups, self._check_done = backups, None
        done.set()

    def _examine_host(self, used_bytes: int) -> list[Finding]:
        """Check the free disk space and raftd's systemd units. This runs in a thread."""
        name, core = self._name, self._core
        return host.space(name, core.disk.path, used_bytes) + units.examine(name, core.wall_clock())

    def _problems(self) -> Iterator[Finding]:
        health, name = self._core.health, self._name
        if health.wrong_state:
            yield finding("state-diverged", name, health.wrong_state, "raftctl reseed", name)
        if health.problem and health.event == "disk-full":
            cause = f"{health.problem}; the node resumes automatically when space is available"
            yield finding("disk-full", name, cause, host.show_space(self._core.disk.path), name)
        elif health.problem and health.event == "disk-slow":
            yield finding("disk-stalled", name, health.problem, _SHOW_DISKS, name)
        elif health.is_identity_stalled:
            yield finding("disk-stalled", name, STALLED, _SHOW_DISKS, name)

    def _symptoms(self) -> Iterator[Finding]:
        name = self._name
        for code, cause in self._warned():
            yield finding(code, name, cause, f"journalctl -e -u raftd@{name}", name)
        if slow := self._core.health.slow_saves(SLOW_WINDOW_S):
            cause = (
                f"recent log writes took up to {duration(int(max(slow) * 1000))}; reduce other load"
                " on the disk, or use a faster disk"
            )
            yield finding("disk-slow", name, cause, _SHOW_DISKS, name)
        if (backoff := self._core.health.backoff).is_active:
            left = duration(int((backoff.until - trio.current_time()) * 1000))
            cause = f"the node avoids leadership for another {left}, because {backoff.cause}"
            yield finding("leader-degraded", name, cause, "raftctl explain")
        if (count := self._elections(ELECTIONS_WINDOW_S)) >= ELECTIONS:
            cause = f"{count} unplanned elections in the last {ELECTIONS_WINDOW_S / 60:.0f} min"
            yield finding("elections-frequent", CLUSTER, cause, "raftctl explain")

    def _lagging(self) -> Iterator[tuple[str, int, str]]:
        state = self._core.state
        yield self._name, self._core.machine.last_applied, "applied"
        for name, progress in state.progress.items():
            # A new leader does not know a match yet, but assumes one until it is rejected.
            yield name, progress.match_index or progress.next_index - 1, "saved"

    async def _check_lags(self) -> Lags:
        lags, seen = Lags([], [], {}), {}
        now, commit_index = trio.current_time(), self._core.state.commit_index
        for name, reached, verb in list(self._lagging()):
            index = max(reached, self._core.machine.began_at - 1)
            if index >= commit_index:
                continue
            before = self._seen_behind.get(name)
            is_same_lag = before is not None and index < before.commit_index
            seen[name] = before if before and is_same_lag else Behind(commit_index, now)
            await self._lag(lags, name, index, verb, int((now - seen[name].since) * 1000))
        self._seen_behind = seen
        return lags

    async def _lag(self, lags: Lags, name: str, index: int, verb: str, watched_ms: int) -> None:
        """Add a finding to `lags` if the member has been behind for too long. If this node has not
        observed the member for that long, the age of the entry after `index` decides."""
        state = self._core.state
        cause = f"the node has not {verb} entries {index + 1} to {state.commit_index}"

        def behind(more: str) -> Finding:
            command = f"journalctl -e -u raftd@{name}"
            return finding("follower-behind", name, cause + more, command, name)

        if index + 1 < state.log.first_index:
            lags.certain.append(behind(" and needs a snapshot"))
            return
        with suppress(StorageError, OSError):  # a status request must not crash the node
            for entry in await self._log.entries(index + 1, 1):
                if name != self._name:
                    lags.next_entry_bytes[name] = entry.size
                age_ms = int(self._core.wall_clock() * 1000) - entry.time_ms
                if watched_ms > BEHIND_MS:
                    lags.certain.append(behind(f" for at least {duration(watched_ms)}"))
                elif age_ms > BEHIND_MS:
                    lags.by_clock.append(behind(f"; the first is {duration(age_ms)} old"))
