"""`SpaceWarnings` reports that puts are refused (`store-full`), or soon will be (`disk-low`).

It also adds the remedy to `disk-full` if raftd itself has filled the disk.
"""

from __future__ import annotations

import math
import shlex
import sqlite3
from collections.abc import Iterator
from contextlib import closing

import trio

from raftd.findings import CLUSTER, Fact
from raftd.node.admin.trimming import GRACE_S, Trimming
from raftd.node.core import Core
from raftd.node.diagnosis.host import show_space
from raftd.node.space.gauge import TIMEOUT_S, Gauge
from raftd.node.space.guard import SpaceGuard
from raftd.node.space.ledger import Absence
from raftd.node.space.reserve import COPIES, Usage
from raftd.quantities import size
from raftd.raft import quorum
from raftd.state_machine.kv.growth import growing_prefix
from raftd.state_machine.state_machine import StateLost

_SEARCH_INTERVAL_S = 5.0
_TIGHT = (
    "the disk has little space beyond the reserve for deleting keys; without a majority that has"
    " more, the cluster may trim its history early, and then refuses puts"
)

_DELETE_KEYS = (
    "Free disk space or, if a client writes too much, stop that client and delete its keys with"
    " `raftctl kv delete --prefix PREFIX`. Puts then resume automatically"
)
_WAIT_FOR_TRIMMING = (
    f"They are trimmed once they are {GRACE_S:.0f} s old, and puts then resume automatically."
    " `raftctl kv trim` erases the whole history immediately. If a client keeps overwriting large"
    " values, make it write less, or add disk space"
)
_FILLED_BY_RAFTD = (
    "raftd's own data takes most of this disk, and deleting keys alone does not free it, because"
    " the node cannot apply the deletion. Enlarge the disk, or delete the keys that you do not need"
    " and wait until they have left the history. Then run `raftctl snapshot take` on each other"
    " member, and `systemctl restart raftd@{name}` here, so that a smaller snapshot replaces this"
    ' data. If the disk stays full, follow "A disk is full" in troubleshooting/runbooks.md in the'
    " manual"
)


class SpaceWarnings:
    def __init__(self, core: Core, gauge: Gauge, guard: SpaceGuard, trimming: Trimming) -> None:
        self._core = core
        self._gauge = gauge
        self._guard = guard
        self._trimming = trimming
        self._prefix = ""
        """The prefix of most of the newest data, or "" if there is none or it is unknown."""
        self._next_search_at = -math.inf

    async def refresh(self, _is_local: bool) -> None:
        with trio.move_on_after(TIMEOUT_S):
            if self._guard.is_refusing and trio.current_time() >= self._next_search_at:
                self._next_search_at = math.inf
                await self._core.scheduler.in_task(self._search)
            await self._gauge.measure()

    async def _search(self) -> None:
        self._prefix = await self._core.scheduler.in_thread(self._find_prefix)
        self._next_search_at = trio.current_time() + _SEARCH_INTERVAL_S

    def _find_prefix(self) -> str:
        try:
            with closing(self._core.machine.reader()) as connection:
                return growing_prefix(connection)
        except StateLost:
            raise
        except (OSError, sqlite3.Error):
            return ""

    def facts(self) -> Iterator[Fact]:
        usage = self._gauge.usage
        if self._guard.is_refusing:
            yield self._store_full(usage)
        elif usage is not None and usage.is_tight:
            cause = f"{_TIGHT}. {self._figures(usage)}"
            yield Fact("disk-low", cause, show_space(self._core.disk.path))
        if usage is not None and self._is_filled_by_raftd(usage):
            cause = _FILLED_BY_RAFTD.format(name=self._core.state.name)
            yield Fact("disk-full", cause, show_space(self._core.disk.path))

    def _is_filled_by_raftd(self, usage: Usage) -> bool:
        """Return whether this follower's own data has filled its disk, while the others work."""
        state, health = self._core.state, self._core.health
        is_full = health.problem is not None and health.event == "disk-full"
        is_follower = state.leader not in {None, state.name}
        return is_full and is_follower and usage.own_bytes > usage.other_bytes

    def _figures(self, usage: Usage) -> str:
        free_bytes = usage.file_system.free_bytes
        reserve_bytes = free_bytes - usage.beyond_reserve_bytes
        return (
            f"On {self._core.state.name}, {size(free_bytes)} are free, and the reserve needs"
            f" {size(reserve_bytes)}. The node's data takes {size(usage.own_bytes)}, and other"
            f" files take {size(usage.other_bytes)}"
        )

    def _store_full(self, usage: Usage | None) -> Fact:
        lacking = self._guard.lacking()
        sentences = [f"clients' puts are refused, because {self._guard.describe_shortage()}"]
        command = "raftctl kv range --keys-only --limit 100"
        is_lacking_here = self._core.state.name in lacking
        if usage is not None and is_lacking_here:
            sentences.append(self._figures(usage))
            if usage.beyond_reserve_bytes > 0:
                sentences.append(f"A put needs {COPIES} times its size beyond the reserve")
        if self._prefix:
            prefix = shlex.quote(self._prefix)
            sentences.append(f"Most of the newest keys' data is under {prefix}")
            command += f" -- {prefix}" if self._prefix.startswith("-") else f" {prefix}"
        elif usage is not None and is_lacking_here and usage.other_bytes > usage.own_bytes:
            command = show_space(self._core.disk.path)
        sentences += self._remedies(lacking)
        return Fact("store-full", ". ".join(sentences), command, subject=CLUSTER)

    def _remedies(self, lacking: list[str]) -> Iterator[str]:
        members = self._core.state.configuration
        absences = self._guard.ledger.absences(members)
        absent = [name for name in absences if name not in lacking]
        if absent and quorum.has_majority(members, lambda name: name not in lacking):
            is_silent = all(absences[name] is Absence.SILENT for name in absent)
            step = "Start or reconnect" if is_silent else "Run `raftctl status` to check"
            yield (
                f"{step} {', '.join(absent)}: puts resume as soon as a majority of the voters has"
                " caught up and has room"
            )
        old_bytes = self._trimming.old_versions_bytes
        if old_bytes and old_bytes >= self._guard.excess_bytes():
            yield f"Old versions of replaced or deleted keys take {size(old_bytes)}"
            yield _WAIT_FOR_TRIMMING
        else:
            yield _DELETE_KEYS
