"""`raftctl status --check`: cluster health as one line and an exit status, like a Nagios plugin."""

from __future__ import annotations

import enum

from raftctl.output import status_view
from raftd.findings import Finding
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import findings
from raftd.reports import ClusterStatus


class State(enum.IntEnum):
    """A Nagios service state. The value is the exit status."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def evaluate(status: ClusterStatus) -> tuple[State, str]:
    """Return the state of the cluster and a one-line explanation."""
    unmuted = [finding for finding in status.findings if not finding.muted]
    if not unmuted:
        return State.OK, _describe_healthy(status, muted=len(status.findings))
    state = state_of(unmuted)
    message = findings.message(unmuted[0])
    if state is State.UNKNOWN:
        message = f"the state of services and jobs is unknown: {message}"
    if len(unmuted) > 1 and status.writable:
        message += f" (and {len(unmuted) - 1} more: see raftctl status)"
    return state, message


def _describe_healthy(status: ClusterStatus, *, muted: int) -> str:
    """Describe a cluster that has no findings except for `muted` warnings."""
    message = f"{status.leader} leads, the cluster tolerates {status_view.tolerated(status)}"
    drained = [member.name for member in status.members if member.drained]
    if drained:
        verb = "is" if len(drained) == 1 else "are"
        message += f"; {', '.join(drained)} {verb} drained"
    for stopped in status.stopped_units:
        verb = "has stopped" if stopped.confirmed else "is stopping"
        message += f"; {stopped.by} {verb} {stopped.unit}"
    if muted:
        noun = "warning" if muted == 1 else "warnings"
        message += f"; {muted} muted {noun}"
    return message


def state_of(found: list[Finding]) -> State:
    """Return the overall state for a list of findings.

    A node that is not ready has not examined the services and may miss a critical finding, so its
    state is UNKNOWN at best."""
    if any(findings.is_critical(each) for each in found):
        return State.CRITICAL
    if any(each.code == "not-ready" for each in found):
        return State.UNKNOWN
    return State.OK if all(each.muted for each in found) else State.WARNING


def of_failure(failure: Failure) -> tuple[State, str]:
    """Return the state and explanation to report if the local node could not be queried."""
    is_down = failure.code in {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM}
    return State.CRITICAL if is_down else State.UNKNOWN, str(failure)
