"""Finds the failures that a unit's hosts have reported, from the history of their agents' keys.

A standby publishes "its check fails" in the queue even before its check has a result. Only its
report shows whether the check has really failed.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from raftctl.diagnosis.explain.history import history
from raftctl.diagnosis.explain.moves import SEARCHED
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import agents
from raftd.workloads.keys import AGENTS, UNITS
from raftd.workloads.status import QueueStatus


class Failures(NamedTuple):
    last: dict[str, str]
    """The last failure of each node that has reported one."""
    unclear: set[str]
    """The other nodes whose check had not passed, if their agents do not report why."""


def failures(connection: NodeConnection, unit: str, since: int) -> Failures:
    """Return what the hosts reported after the revision `since`. Raises Failure."""
    reports: dict[str, agents.Report] = {}  # the last one with a failed check, or any with a check
    for node, value in _writes(connection, f"{AGENTS}{unit}/", since):
        report = agents.decode(value)
        if report.check and (node not in reports or reports[node].check != agents.CHECK_FAILS):
            reports[node] = report
    last: dict[str, str] = {}
    unclear = set()
    repaired = set()
    for node, state in _writes(connection, f"{UNITS}{unit}/", since):
        status, report = QueueStatus.of(state), reports.get(node, agents.Report())
        if status.works:
            repaired.add(node)
        if status is QueueStatus.CANNOT_START and node in repaired:
            continue  # A standby's obstacle that has disappeared needs no attention.
        if status is QueueStatus.UNFIT and (report.check != agents.CHECK_FAILS or report.exclusive):
            if not report.check:
                unclear.add(node)
        elif status in {QueueStatus.UNFIT, QueueStatus.AILING} and report.check_failure:
            last.setdefault(node, f"{state} ({report.check_failure})")
        elif status.has_failed:
            last.setdefault(node, state)
    return Failures(last, unclear - last.keys())


def _writes(connection: NodeConnection, prefix: str, since: int) -> Iterator[tuple[str, str]]:
    """Yield the node and the value of each write after the revision `since`, newest first."""
    for event in islice(history(connection, prefix, prefix=True), SEARCHED):
        if event.revision <= since:
            break
        if event.text:
            yield event.node, event.text
