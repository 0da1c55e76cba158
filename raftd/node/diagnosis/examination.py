"""`Examination.vitals` collects this node's local findings and measurements for a status."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import trio

from raftd.findings import Fact, Facts, Finding, finding
from raftd.node.admin.log_view import LogView
from raftd.node.admin.reports import Vitals
from raftd.node.core import Core
from raftd.node.diagnosis import own_health
from raftd.node.diagnosis.disk_checks import DiskChecks
from raftd.node.diagnosis.host import show_journal
from raftd.node.peers.peers import Peers
from raftd.transport.troubles import loses_large

Refresh = Callable[[bool], Awaitable[None]]
"""Updates a source's facts, or gives up within a fraction of a second. The argument says whether
the status was requested on this node."""


class _Source(NamedTuple):
    facts: Facts
    refresh: Refresh | None
    """None if the facts are always current."""


class Examination:
    """Examines this node on demand.

    `elections` returns the number of unplanned elections within the given number of seconds."""

    def __init__(
        self, core: Core, peers: Peers, log: LogView, elections: Callable[[float], int]
    ) -> None:
        self._core = core
        self._peers = peers
        self._elections = elections
        self._sources: list[_Source] = []
        self._disk_checks = DiskChecks(core, log)
        self.add_source(self._disk_checks.facts, self._disk_checks.refresh)

    def add_source(self, facts: Facts, refresh: Refresh | None = None) -> None:
        """Include a component's facts in each status. `refresh` is called before `facts`."""
        self._sources.append(_Source(facts, refresh))

    @property
    def warning(self) -> str | None:
        """The first problem that is known without an examination, or None."""
        for source in self._sources:
            if source.refresh is None:
                for fact in source.facts():
                    return fact.cause
        return None

    async def vitals(self, *, is_local: bool = False) -> Vitals:
        """Examine the node. `is_local` says that the status was requested on this node."""
        async with trio.open_nursery() as nursery:
            for source in self._sources:
                if source.refresh is not None:
                    nursery.start_soon(source.refresh, is_local)
        core = self._core
        now = trio.current_time()
        lags = self._disk_checks.lags
        elections = self._elections(own_health.ELECTIONS_WINDOW_S)
        findings = [*own_health.findings(core, elections, now), *lags.certain]
        space_command = self._disk_checks.space_command
        findings += own_health.disk_full(core, self._peers.unsaved_identity, space_command)
        for source in self._sources:
            findings += [finding_of(fact, core.state.name) for fact in source.facts()]
        return Vitals(
            findings=tuple(findings),
            heard_ms={name: int((now - time) * 1000) for name, time in self._peers.heard.items()},
            troubles=self._troubles(),
            limits={name: str(value) for name, value in core.settings.shared.items()},
            by_clock=tuple(lags.by_clock),
            next_entry_bytes=lags.next_entry_bytes,
            inventory=self._disk_checks.inventory,
        )

    def _troubles(self) -> dict[str, str]:
        """Return why calls to members fail. Lost large messages are ignored once the member has
        all entries."""
        state = self._core.state
        troubles = {}
        for name in state.peers:
            trouble = self._peers.trouble_with(name)
            progress = state.progress.get(name)
            is_behind = progress is not None and progress.match_index < state.log.last_index
            if trouble and (is_behind or not loses_large(trouble)):
                troubles[name] = trouble
        return troubles


def finding_of(fact: Fact, node: str) -> Finding:
    """Return the finding for a fact that `node` has observed."""
    subject = fact.subject or node
    command = fact.command or show_journal(node)
    host = fact.host or node
    return finding(
        fact.code, subject, fact.cause, command, host, involved=[node], never_muted=fact.never_muted
    )
