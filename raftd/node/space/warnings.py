"""`SpaceWarnings` reports that puts are refused (`store-full`), or soon will be (`disk-low`)."""

from __future__ import annotations

import math
import shlex
import sqlite3
from collections.abc import Iterator
from contextlib import closing

import trio

from raftd.findings import CLUSTER, Fact
from raftd.node.core import Core
from raftd.node.diagnosis.host import show_space
from raftd.node.space.gauge import TIMEOUT_S, Gauge
from raftd.node.space.guard import SpaceGuard
from raftd.node.space.reserve import COPIES, Usage
from raftd.quantities import size
from raftd.state_machine.kv.growth import growing_prefix
from raftd.state_machine.state_machine import StateLost

_SEARCH_INTERVAL_S = 5.0
_TIGHT = (
    "the disk has little space beyond the reserve for deleting keys; without a majority that has"
    " more, the cluster trims its history early and then refuses puts"
)

_REFUSED = (
    "clients' puts are refused, because no majority of the voters has enough disk space beyond the"
    " reserve for deleting keys"
)
_ADVICE = (
    "Free disk space or, if a client writes too much, stop that client and delete its keys with"
    " `raftctl kv delete --prefix PREFIX`. Puts then resume automatically"
)


class SpaceWarnings:
    def __init__(self, core: Core, gauge: Gauge, guard: SpaceGuard) -> None:
        self._core = core
        self._gauge = gauge
        self._guard = guard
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

    def _figures(self, usage: Usage) -> str:
        free_bytes = usage.file_system.free_bytes
        reserve_bytes = free_bytes - usage.beyond_reserve_bytes
        return (
            f"On {self._core.state.name}, {size(free_bytes)} are free, and the reserve needs"
            f" {size(reserve_bytes)}. The node's data takes {size(usage.own_bytes)}, and other"
            f" files take {size(usage.other_bytes)}"
        )

    def _store_full(self, usage: Usage | None) -> Fact:
        sentences = [_REFUSED]
        command = "raftctl kv range --keys-only --limit 100"
        if usage is not None:
            sentences.append(self._figures(usage))
            if usage.beyond_reserve_bytes > 0:
                sentences.append(f"A put needs {COPIES} times its size beyond the reserve")
        if self._prefix:
            prefix = shlex.quote(self._prefix)
            sentences.append(f"Most of the newest keys' data is under {prefix}")
            command += f" -- {prefix}" if self._prefix.startswith("-") else f" {prefix}"
        elif usage is not None and usage.other_bytes > usage.own_bytes:
            command = show_space(self._core.disk.path)
        sentences.append(_ADVICE)
        return Fact("store-full", ". ".join(sentences), command, subject=CLUSTER)
