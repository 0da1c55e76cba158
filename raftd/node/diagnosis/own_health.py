"""Findings about this node's state, its log writes and the elections that it has seen."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.findings import CLUSTER, Finding, finding
from raftd.node.core import Core
from raftd.node.health import STALLED
from raftd.quantities import duration

SLOW_WINDOW_S = 300.0
ELECTIONS = 3
ELECTIONS_WINDOW_S = 900.0
_SHOW_DISKS = "iostat -dx 1 5"


def findings(core: Core, elections: int, now: float) -> Iterator[Finding]:
    """Yield the findings. `elections` counts the unplanned ones within ELECTIONS_WINDOW_S."""
    name = core.state.name
    health = core.health
    if health.wrong_state:
        cause = (
            f"{health.wrong_state}. Reseeding saves this node's keys in a backup file, and then"
            " replaces them with the leader's"
        )
        yield finding("state-diverged", name, cause, "raftctl reseed", name)
    yield from _disk(core)
    if health.backoff.is_active:
        left = duration(int((health.backoff.until - now) * 1000))
        cause = f"the node avoids leadership for another {left}, because {health.backoff.cause}"
        yield finding("leader-degraded", name, cause, "raftctl explain")
    if elections >= ELECTIONS:
        cause = f"{elections} unplanned elections in the last {ELECTIONS_WINDOW_S / 60:.0f} min"
        yield finding("elections-frequent", CLUSTER, cause, "raftctl explain")


def disk_full(core: Core, unsaved_identity: str | None, command: str) -> Iterator[Finding]:
    """Yield a finding if the log, the state or a peer's identity lacks space.

    The log is preallocated, so it may still have room on a disk that is full."""
    name = core.state.name
    health = core.health
    problem = health.problem if health.event == "disk-full" else None
    if problem := problem or unsaved_identity:
        cause = f"{problem.rstrip('.')}; the node resumes automatically when space is available"
        yield finding("disk-full", name, cause, command, name)


def _disk(core: Core) -> Iterator[Finding]:
    name = core.state.name
    health = core.health
    if health.problem and health.event == "disk-slow":
        yield finding("disk-stalled", name, health.problem, _SHOW_DISKS, name)
    elif health.is_identity_stalled:
        yield finding("disk-stalled", name, STALLED, _SHOW_DISKS, name)
    if slow_saves := health.slow_saves(SLOW_WINDOW_S):
        slowest = duration(int(max(slow_saves) * 1000))
        cause = (
            f"recent log writes took up to {slowest}; reduce other load on the disk, or use a"
            " faster disk"
        )
        yield finding("disk-slow", name, cause, _SHOW_DISKS, name)
