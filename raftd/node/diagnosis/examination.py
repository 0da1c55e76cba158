"""`Examination.vitals`: what only this node can know, collected when somebody asks for a status."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

import trio

from raftd.findings import CLUSTER, Finding, finding
from raftd.node.admin.log_view import LogView
from raftd.node.admin.reports import Vitals
from raftd.node.core import Core
from raftd.node.diagnosis import host
from raftd.node.peers.peers import Peers
from raftd.quantities import duration
from raftd.storage.errors import StorageError

PATIENCE_S = 0.1
"""A status does not wait longer for a disk."""
BACKUPS_PATIENCE_S = 5.0
BEHIND_MS = 30_000
SLOW_WINDOW_S = 300.0
ELECTIONS, ELECTIONS_WINDOW_S = 3, 900.0
_SHOW_DISKS = "iostat -dx 1 5"

Warnings = Callable[[], dict[str, str | None]]


class Examination:
    """`warnings` return those of other parts, by code. `elections` counts the unplanned ones in
    the last so many seconds."""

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
        """If the disks answer too late, the next status has what they showed."""
        self._from_backups: list[Finding] = []
        self._one_thread = trio.CapacityLimiter(1)
        self._looking: trio.Event | None = None

    @property
    def warning(self) -> str | None:
        """What an administrator should check although the node works."""
        return next((cause for _, cause in self._warned()), None)

    def _warned(self) -> list[tuple[str, str]]:
        return [(code, cause) for ask in self._warnings for code, cause in ask().items() if cause]

    async def vitals(self) -> Vitals:
        if self._looking is None:
            self._looking = trio.Event()
            self._core.scheduler.in_task(self._look_at_disks, self._looking)
        with trio.move_on_after(PATIENCE_S):
            await self._looking.wait()
        peers, now = self._peers, trio.current_time()
        return Vitals(
            (*self._problems(), *self._signs(), *self._from_disks, *self._from_backups),
            {name: int((now - time) * 1000) for name, time in peers.heard.items()},
            {name: why for name in self._core.state.peers if (why := peers.trouble_with(name))},
            self._limits(),
        )

    async def _look_at_disks(self, done: trio.Event) -> None:
        core, in_thread = self._core, self._core.scheduler.in_thread
        found = await in_thread(host.space, self._name, core.disk.path, core.disk.size_bytes)
        for name, index, verb in list(self._lagging()):
            found += await self._lag(name, index, verb)
        self._from_disks = found
        backups = []
        if await in_thread(host.has_backups, self._name):
            backups = self._from_backups
            # They may be on a network file system that hangs. The node must still be able to stop.
            with trio.move_on_after(BACKUPS_PATIENCE_S):
                backups = await trio.to_thread.run_sync(
                    host.backups,
                    self._name,
                    core.wall_clock(),
                    abandon_on_cancel=True,
                    limiter=self._one_thread,
                )
        self._from_backups, self._looking = backups, None
        done.set()

    def _problems(self) -> Iterator[Finding]:
        health, name = self._core.health, self._name
        if health.wrong_state:
            yield finding("state-diverged", name, health.wrong_state, "raftctl reseed", name)
        if health.problem and health.event == "disk-full":
            cause = f"{health.problem}; the node goes on by itself when there is space"
            yield finding("disk-full", name, cause, host.show_space(self._core.disk.path), name)
        elif health.problem and health.event == "disk-slow":
            yield finding("disk-stalled", name, health.problem, _SHOW_DISKS, name)

    def _signs(self) -> Iterator[Finding]:
        name = self._name
        for code, cause in self._warned():
            yield finding(code, name, cause, f"journalctl -e -u raftd@{name}", name)
        if slow := self._core.health.slow_saves(SLOW_WINDOW_S):
            cause = (
                f"writes to its log took up to {duration(int(max(slow) * 1000))} lately: stop what"
                " else keeps the disk busy, or use a faster one"
            )
            yield finding("disk-slow", name, cause, _SHOW_DISKS, name)
        if (count := self._elections(ELECTIONS_WINDOW_S)) >= ELECTIONS:
            cause = f"{count} unplanned elections in the last {ELECTIONS_WINDOW_S / 60:.0f} min"
            yield finding("elections-frequent", CLUSTER, cause, "raftctl explain")

    def _lagging(self) -> Iterator[tuple[str, int, str]]:
        state = self._core.state
        yield self._name, self._core.machine.last_applied, "applied"
        for name, progress in state.progress.items():
            # A new leader does not know a match yet, but assumes one until it is rejected.
            yield name, progress.match_index or progress.next_index - 1, "saved"

    async def _lag(self, name: str, index: int, verb: str) -> list[Finding]:
        """The age of the entry after `index` shows for how long a member has been behind."""
        state = self._core.state
        index = max(index, self._core.machine.began_at - 1)
        if index >= state.commit_index:
            return []
        cause = f"has not {verb} entries {index + 1} to {state.commit_index}"
        command = f"journalctl -e -u raftd@{name}"
        if index + 1 < state.log.first_index:
            return [
                finding("follower-behind", name, f"{cause}, and needs a snapshot", command, name)
            ]
        with suppress(StorageError, OSError):  # a status must not end the node
            for entry in await self._log.entries(index + 1, 1):
                age_ms = int(self._core.wall_clock() * 1000) - entry.time_ms
                if age_ms > BEHIND_MS:
                    cause += f"; the first is {duration(age_ms)} old"
                    return [finding("follower-behind", name, cause, command, name)]
        return []

    def _limits(self) -> dict[str, str]:
        settings = self._core.settings
        shortest, longest = settings.raft.election_timeout
        return {
            "election_timeout_ms": f"[{shortest * 1000:.0f}, {longest * 1000:.0f}]",
            "heartbeat_interval_ms": f"{settings.raft.heartbeat_interval * 1000:.0f}",
            "limits.entry_bytes": str(settings.entry_bytes),
            "limits.append_bytes": str(settings.raft.max_append_bytes),
            "limits.history_bytes": str(settings.history_bytes),
            "limits.history_days": f"{settings.history_age / 86_400:g}",
        }
