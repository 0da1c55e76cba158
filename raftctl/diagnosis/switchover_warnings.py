"""`SwitchoverWarnings`: warns about the new holder of a switchover, from the agents' reports."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from shlex import quote

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.text import clean
from raftd.ha.cluster import survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.systemd.unit import ip_of
from raftd.workloads.agents import Report, outside_mount_advice
from raftd.workloads.services import Candidate, agent_of


class SwitchoverWarnings:
    """Create it before the switchover, in which the old holder's report disappears."""

    def __init__(self, connection: NodeConnection, queues: Mapping[str, list[Candidate]]) -> None:
        self._reports: dict[tuple[str, str], Report] = {}
        with suppress(Failure):
            self._reports = survey.reports(connection, queues)

    def report(self, unit: str, node: str) -> Report:
        return self._reports.get((unit, node), Report())

    def lost_ips(self, unit: str, old: str, new: str) -> list[str]:
        """Return the addresses that the set has on the host `old`, and lacks on the host `new`."""
        new_units = self.report(unit, new).units
        if not new_units:
            return []  # That host's agent has not reported its units.
        old_ips = set(map(ip_of, self.report(unit, old).units))
        return sorted(old_ips - set(map(ip_of, new_units)) - {""})

    def lost_mounts(self, unit: str, old: str, new: str) -> list[str]:
        """Return the mounts that the set has on the host `old`, and lacks on the host `new`."""
        new_units = self.report(unit, new).units
        if not new_units:
            return []
        old_mounts = {name for name in self.report(unit, old).units if name.endswith(".mount")}
        return sorted(old_mounts - set(new_units))

    def refuse_if_unstoppable(self, unit: str, holder: str) -> None:
        """Raise Failure if the holder would stop the service, but could not release its disk."""
        report = self.report(unit, holder)
        if report.outside_mounts:
            refuse(f"{unit} keeps running on {holder}: {outside_mount_advice(report)}")

    def warn_about_preflight(self, unit: str, standby: str) -> None:
        """Print a warning if the unit's preflight command fails on the standby."""
        failure = self.report(unit, standby).preflight_failure
        if failure:
            _warn(
                f"{unit} may fail to start on {standby}, where its preflight command fails"
                f" ({failure}): see `journalctl -e -u {quote(agent_of(unit))}` there"
            )

    def warn_about_lost_units(self, unit: str, old: str, new: str) -> None:
        """Print a warning if the new holder lacks an address or a mount of the old holder's set."""
        if ips := self.lost_ips(unit, old, new):
            _warn(
                f"the switchover takes down {', '.join(ips)}, which {unit} lacks on {new}: run"
                f" `raftctl units set {quote(unit)} --address ADDRESS/PREFIX` there"
            )
        if mounts := self.lost_mounts(unit, old, new):
            _warn(
                f"{unit} may run without its data on {new}, where its set lacks"
                f" {', '.join(mounts)}: compare /etc/fstab and"
                f" `raftctl units show {quote(unit)}` on {old} and {new}"
            )


def _warn(message: str) -> None:
    print(clean(f"raftctl: warning: {message}"), file=sys.stderr)
