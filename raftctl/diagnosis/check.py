"""`raftctl status --check`: cluster health as one line and an exit status, like a Nagios plugin."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

from raftctl.output import status_view
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import findings

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Finding, Status


class State(enum.IntEnum):
    """A Nagios service state. The value is the exit status."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def evaluate(status: Status) -> tuple[State, str]:
    """Return the state of the cluster and a one-line explanation."""
    found = [each for each in findings.of(status) if not findings.is_muted(each)]
    if not found:
        tolerated = status_view.tolerated(status)
        message = f"{status.get('leader')} leads, the cluster tolerates {tolerated}"
        if drained := [each["name"] for each in status["members"] if each.get("drained")]:
            message += f"; {', '.join(drained)} {'is' if len(drained) == 1 else 'are'} drained"
        if muted := len(findings.of(status)):
            message += f"; {muted} muted warning{'' if muted == 1 else 's'}"
        return State.OK, message
    state, message = state_of(found), findings.message(found[0])
    if state is State.UNKNOWN:
        message = f"the state of services and jobs is unknown: {message}"
    if len(found) > 1 and status["writable"]:
        message += f" (and {len(found) - 1} more: see raftctl status)"
    return state, message


def state_of(found: list[Finding]) -> State:
    """Return the overall state for a list of findings.

    A node that is not ready has not examined the services and may miss a critical finding, so its
    state is UNKNOWN at best."""
    if any(each["severity"] == findings.CRITICAL for each in found):
        return State.CRITICAL
    if any(each["code"] == "not-ready" for each in found):
        return State.UNKNOWN
    return State.OK if all(map(findings.is_muted, found)) else State.WARNING


def of_failure(failure: Failure) -> tuple[State, str]:
    """Return the state and explanation to report if the local node could not be queried."""
    is_down = failure.code in {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM}
    return State.CRITICAL if is_down else State.UNKNOWN, str(failure)
