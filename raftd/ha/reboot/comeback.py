"""`check`: refuses to restart a node, or to reboot its host, if the node would not come back."""

from __future__ import annotations

import raftd
from raftd.ha.base.failure import refuse
from raftd.ha.cluster import findings
from raftd.ha.reboot.this_host import RebootHost
from raftd.reports import ClusterStatus
from raftd.workloads.finding_codes import Effect


def check(status: ClusterStatus, host: RebootHost, *, reboots: bool) -> None:
    """Raise Failure for a definite obstacle, even if its finding is muted."""
    effect = Effect.REFUSES_REBOOT if reboots else Effect.REFUSES_RESTART
    findings.refuse_if_blocked(status, effect)
    # After an upgrade, the running node cannot tell what the installed version accepts.
    name = status.node
    own = status.member(name)
    is_outdated = own is not None and own.version != raftd.__version__
    if is_outdated and (why := host.start_obstacle(name, at_boot=reboots)):
        refuse(f"refused: {name} would not come back: {why}")
