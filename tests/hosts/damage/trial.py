"""`Trial` applies one damage to one host, and checks these properties:

1. If the status stays OK, the host's node and its set work after a reboot.
2. Otherwise, all hosts report the damaged host within NOTICE_S, and are OK again after the repair.
3. A harmless change causes no finding.
4. No suggested command costs the quorum or leaves a working node down. None interrupts the healthy
   service, unless its finding says so. All suggested raftctl and raftd commands parse.
"""

from __future__ import annotations

import time

from tests.hosts.damage.advice import Advice
from tests.hosts.damage.cluster import AGENT, Cluster, summary
from tests.hosts.damage.damages import Damage
from tests.hosts.package.findings import Finding
from tests.hosts.package.machine import Failed

NOTICE_S = 60
_POLL_S = 2


class Trial:
    def __init__(self, cluster: Cluster, node: str, damage: Damage) -> None:
        self._cluster = cluster
        self._node = node
        self._damage = damage
        self.advice = Advice(cluster)
        self.codes: set[str] = set()
        """The findings that appeared between the damage and the repair or reboot."""
        self.report = ""
        """The findings of all hosts just before the repair or reboot."""

    def run(self, quiet_s: float, *, cuts_power: bool) -> str:
        """Return the verdict, and leave the cluster intact. Raise `Failed` for a violation."""
        cluster, node, damage = self._cluster, self._node, self._damage
        cluster.hosts[node].sh(damage.script)
        is_reported = self._is_reported(quiet_s)
        if is_reported:
            self.advice.follow()
        else:
            cluster.reboot(node, cuts_power=cuts_power)
            cluster.check_host(node)
        # After a restart, the copy of a data file is out of date.
        may_have_restarted = not is_reported or bool(self.advice.ran)
        if damage.repair is None or (damage.loses_data and may_have_restarted):
            cluster.restore()
        else:
            # The damage may have stopped a unit. A running unit must recover without a restart.
            cluster.hosts[node].sh(f"{damage.repair}; systemctl start raftd@{node} {AGENT}")
            cluster.wait_for_ok("after the repair")
        return "reported" if is_reported else "survived a reboot"

    def _is_reported(self, quiet_s: float) -> bool:
        """Wait until all hosts report the damage twice in a row, or are OK for `quiet_s`."""
        start = ok_since = time.monotonic()
        was_reported = False
        while True:
            asked = time.monotonic()
            found = self._cluster.findings()
            self.report = summary(found)
            self.codes |= {each["code"] for findings in found.values() for each in findings}
            if self.codes and self._damage.is_harmless:
                raise Failed(f"a harmless change causes a finding{self.report}")
            is_reported = all(any(map(self._identifies_host, each)) for each in found.values())
            if is_reported and was_reported:
                return True
            was_reported = is_reported
            if any(found.values()):
                if asked > start + NOTICE_S:
                    raise Failed(f"not all hosts report {self._node} in {NOTICE_S} s{self.report}")
                ok_since = asked
            elif asked >= ok_since + quiet_s:
                return False
            time.sleep(_POLL_S)

    def _identifies_host(self, finding: Finding) -> bool:
        return any(self._node in (finding.get(each) or "") for each in ("subject", "cause", "host"))
