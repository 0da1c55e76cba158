"""`check`: refuses to restart a node, or to reboot its host, if the node would not come back."""

from __future__ import annotations

from typing import TYPE_CHECKING

import raftd
from raftd.ha.base.failure import refuse
from raftd.ha.cluster import findings
from raftd.ha.reboot import turns
from raftd.ha.reboot.this_host import RebootHost
from raftd.workloads.finding_codes import Effect

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Status


def check(status: Status, host: RebootHost, *, reboots: bool) -> None:
    """Raise Failure for a definite obstacle, even if its finding is muted."""
    effect = Effect.REFUSES_REBOOT if reboots else Effect.REFUSES_RESTART
    findings.refuse_if_blocked(status, effect)
    # After an upgrade, the running node cannot tell what the installed version accepts.
    own = turns.member(status, name := status["node"])
    is_outdated = own is not None and own.get("version") != raftd.__version__
    if is_outdated and (why := host.start_obstacle(name, at_boot=reboots)):
        refuse(f"refused: {name} would not come back: {why}")
