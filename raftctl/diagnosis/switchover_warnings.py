"""`SwitchoverWarnings`: warns about the new holder of a switchover, from the agents' reports."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress
from shlex import quote

from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import survey
from raftd.ha.cluster.session import Session
from raftd.ha.systemd.unit import ip_of
from raftd.workloads.agents import Report
from raftd.workloads.services import Candidate, agent_of


class SwitchoverWarnings:
    """Create it before the switchover, in which the old holder's report disappears."""

    def __init__(self, session: Session, queues: Mapping[str, list[Candidate]]) -> None:
        self._reports: dict[tuple[str, str], Report] = {}
        with suppress(Failure):
            self._reports = survey.reports(session, queues)

    def warn_about_preflight(self, unit: str, standby: str) -> None:
        """Print a warning if the unit's preflight command fails on the standby."""
        failure = self._reports.get((unit, standby), Report()).preflight_failure
        if failure:
            _warn(
                f"{unit} may fail to start on {standby}, where its preflight command fails"
                f" ({failure}): see `journalctl -e -u {quote(agent_of(unit))}` there"
            )

    def warn_about_lost_units(self, unit: str, old: str, new: str) -> None:
        """Print a warning if the new holder lacks an address or a mount of the old holder's set."""
        old_units = self._reports.get((unit, old), Report()).units
        new_units = self._reports.get((unit, new), Report()).units
        if not new_units:
            return  # That host's agent has not reported its units.
        lost_ips = set(map(ip_of, old_units)) - set(map(ip_of, new_units)) - {""}
        if lost_ips:
            _warn(
                f"the switchover takes down {', '.join(sorted(lost_ips))}, which {unit} lacks on"
                f" {new}: use `raftctl units set --address` there"
            )
        lost_mounts = {name for name in old_units if name.endswith(".mount")} - set(new_units)
        if lost_mounts:
            _warn(
                f"{unit} may run without its data on {new}, where its set lacks"
                f" {', '.join(sorted(lost_mounts))}: compare /etc/fstab and"
                f" `raftctl units show {quote(unit)}` on {old} and {new}"
            )


def _warn(message: str) -> None:
    print(clean(f"raftctl: warning: {message}"), file=sys.stderr)
