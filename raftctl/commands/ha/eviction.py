"""`Eviction`: moves sets off a holder that the leader cannot reach, for `units move` and `drain`.

Such a holder sees no request in the store, but may still renew its leases. Closing a lease makes
the voters refuse the next renewal. The holder then stops the set, and the lock moves when the
holder releases it or the lease expires. Deleting the holder's key or revoking its lease would let a
standby start while the set is still running.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from shlex import quote

from raftctl.diagnosis.contact import Contact
from raftd.client.values import Compare, Put
from raftd.ha.base.failure import refuse
from raftd.ha.cluster import conditional, lease_calls, records, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import Survey
from raftd.workloads import agents, services, vetoes
from raftd.workloads.keys import HOLDS, SERVICES, place_of
from raftd.workloads.set_records import Needs
from raftd.workloads.status import QueueStatus

CONTACT_S = 4.0
"""How often a waiting command checks whether the holder has become unreachable."""
HELD = "it is in maintenance mode"
NO_STANDBY = "no other node can run it"


def risk_of_closing(holder: agents.Report, reports: Collection[agents.Report], needs: Needs) -> str:
    """Return why the holder's lease must not be closed, or an empty string. `reports` are those of
    all hosts, because the set may have grown since the holder's last report."""
    if holder.fence == agents.FENCE_ON and holder.phase == agents.RUNNING:
        return ""
    hazards: set[str] = set()
    for report in reports:
        hazards.update(report.possible_hazards)
    if unaccepted := needs.unaccepted(sorted(hazards)):
        return f"without fencing, it could continue to use {vetoes.describe(unaccepted)}"
    if not holder.units:
        return "its agent has not reported whether the set has mounts"
    return ""


class Eviction:
    """Moves sets off `node`, to `target` or else to any standby. All methods raise Failure."""

    def __init__(self, connection: NodeConnection, node: str, target: str | None = None) -> None:
        self._connection = connection
        self._node = node
        self._target = target
        self._contact: Contact | None = None
        self._contact_at = time.monotonic() + CONTACT_S
        self._closed: set[int] = set()
        self.staying: dict[str, str] = {}
        """The sets that cannot leave the unreachable holder, each with the reason."""

    def fetch_contact(self) -> Contact:
        """Find out now whether the holder can be reached."""
        self._contact = Contact(self._connection)
        self._contact_at = time.monotonic() + CONTACT_S
        return self._contact

    def plan(self, cluster: Survey, units: Collection[str]) -> list[str]:
        """Return the units whose leases must be closed, and update `staying`. Refuse if one of
        these leases cannot be closed safely. This changes nothing in the cluster."""
        self.staying = {}
        contact = self._contact
        if contact is None or not contact.misses_requests(self._node):
            return []
        remaining = [unit for unit in units if self._has_open_lease(cluster, unit)]
        if not remaining:
            return []
        holds = below(self._connection, HOLDS)
        leaving = []
        for unit in remaining:
            if unit in holds or cluster.is_held(unit):
                self.staying[unit] = HELD
            elif self._can_move(cluster, unit, contact):
                self._refuse_hazards(cluster, unit)
                leaving.append(unit)
            else:
                self.staying[unit] = NO_STANDBY
        return leaving

    def poll(self, cluster: Survey, units: Collection[str]) -> None:
        """Close the leases of the units that only this can move. Call it while waiting."""
        if time.monotonic() >= self._contact_at:
            self.fetch_contact()
        for unit in self.plan(cluster, units):
            self._close(unit, cluster.units[unit][0].lease)

    def _has_open_lease(self, cluster: Survey, unit: str) -> bool:
        """Return whether the node holds the unit with a lease that `poll` has not closed."""
        holder = cluster.runs(unit)
        if holder is None or holder.node != self._node or cluster.is_stopped(unit):
            return False
        return holder.lease not in self._closed

    def _can_move(self, cluster: Survey, unit: str, contact: Contact) -> bool:
        """Return whether an eligible standby would get the lock. A broken standby is not worth an
        attempt, because the set could not return to the unreachable holder."""
        holder, *standbys = cluster.units[unit]
        if holder.status in {QueueStatus.STUCK, QueueStatus.PART}:
            return False
        for standby in standbys:
            is_wanted = self._target in {None, standby.node} and standby.node not in cluster.drained
            is_eligible = standby.status is QueueStatus.WAITS
            if is_wanted and is_eligible and not contact.why_unconfirmed(standby.node):
                return True
        return False

    def _refuse_hazards(self, cluster: Survey, unit: str) -> None:
        """Refuse if the standbys would wait for a release that the holder may never confirm."""
        node = self._node
        reports = survey.reports(self._connection, {unit: cluster.units[unit]})
        needs = records.read(self._connection, unit).needs
        risk = risk_of_closing(reports[unit, node], reports.values(), needs)
        if not risk:
            return
        refuse(
            f"cannot move {unit} safely: the leader cannot reach {node}, and {risk}. Repair the"
            f" connection (see `raftctl doctor`), or run"
            f" `systemctl restart {quote(services.agent_of(unit))}` on {node}, which interrupts"
            f" {unit}, or power {node} off, which interrupts all its services, and run"
            f" {vetoes.command(unit, '--confirm-off', node)}"
        )

    def _close(self, unit: str, lease: int) -> None:
        """Close the lease, and record the reason for the move, which the holder cannot do."""
        reason = services.WAS_MOVED if self._target else services.WAS_DRAINED
        self._connection.do(lease_calls.close(lease, reason))
        self._closed.add(lease)
        self._record_stop(unit, lease, reason)

    def _record_stop(self, unit: str, lease: int, reason: str) -> None:
        value = below(self._connection, SERVICES).get(unit, "")
        if services.decode(services.Move(), value).node != self._node:
            return  # The holder never started the set, so the record of the last stop still holds.
        move = services.Move("", self._node, reason, int(time.time() * 1000), self._target or "")
        record = Put(f"{SERVICES}{unit}", services.encode(move))
        still_holds = Compare(place_of(unit, lease), ">", created=0)
        conditional.write(self._connection, {}, record, only_if=[still_holds])
