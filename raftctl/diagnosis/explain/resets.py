"""Finds the hosts that were reset by their watchdog, from the history of the agents' reports."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange, history
from raftctl.diagnosis.explain.moves import SEARCHED
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import agents
from raftd.workloads.keys import AGENTS


class Reset(NamedTuple):
    """A watchdog reset of `node`'s host. `time_ms` comes from that host's clock."""

    time_ms: int
    node: str


def resets(connection: NodeConnection, unit: str, since: int) -> list[Reset]:
    """Return the resets that the unit's agents first reported after revision `since`, oldest first.

    An agent repeats its host's last reset in each report. A host reports a reset only after its
    boot, so one that happened before that revision is omitted. Raises Failure."""
    changes = islice(history(connection, f"{AGENTS}{unit}/", prefix=True), SEARCHED)
    return first_reported(((change, agents.decode(change.text)) for change in changes), since)


def first_reported(reports: Iterable[tuple[KeyChange, agents.Report]], since: int) -> list[Reset]:
    """Return the result of `resets` for reports that have been read, and are newest first."""
    first: dict[Reset, int] = {}
    since_ms = 0
    for event, report in reports:
        if event.revision <= since:
            since_ms = max(since_ms, event.time_ms)
        if time_ms := report.reset_ms:
            first[Reset(time_ms, event.node)] = event.revision
    reported = [reset for reset, revision in first.items() if revision > since]
    return sorted(reset for reset in reported if reset.time_ms >= since_ms)
