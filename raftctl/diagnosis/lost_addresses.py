"""`LostAddresses`: warns if a switchover takes an address down, because the new holder lacks it."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import suppress

from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import survey
from raftd.ha.cluster.session import Session
from raftd.ha.systemd.unit import ip_of
from raftd.workloads.services import Candidate


class LostAddresses:
    """Create it before the switchover, in which the old holder's report disappears."""

    def __init__(self, session: Session, queues: Mapping[str, list[Candidate]]) -> None:
        self._ips: dict[tuple[str, str], set[str]] = {}
        with suppress(Failure):
            found = survey.reports(session, queues)
            self._ips = {key: set(map(ip_of, e.units)) for key, e in found.items() if e.units}

    def warn(self, unit: str, old: str, new: str) -> None:
        had = self._ips.get((unit, old), set())
        if lost := ", ".join(sorted(had - self._ips.get((unit, new), had) - {""})):
            message = f"the switchover takes down {lost}, which {unit} lacks on {new}"
            remedy = "use `raftctl units set --address` there"
            print(clean(f"raftctl: warning: {message}: {remedy}"), file=sys.stderr)
