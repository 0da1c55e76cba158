"""`Recording`: applies the set's record to `raftctl units add` and `set`. Methods raise Failure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftd.ha.base.failure import refuse
from raftd.ha.cluster import records
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.local.files import Files
from raftd.ha.provision import effects
from raftd.ha.provision.plan import Plan
from raftd.ha.provision.safety import Safety
from raftd.ha.systemd.unit_set import Graph
from raftd.workloads import keys, vetoes
from raftd.workloads.services import Candidate
from raftd.workloads.set_records import EXCLUSIVE, FENCE, Claimant, SetRecord


class Recording:
    """Call `check` before the plan is applied. `accepted` are the risks on the command line."""

    def __init__(
        self, connection: NodeConnection, plan: Plan, graph: Graph, accepted: Sequence[str]
    ) -> None:
        self._connection = connection
        self._plan = plan
        self._is_running = not graph[plan.unit].has_ended
        self.safety = Safety(plan.unit, plan.members, plan.settings, graph)
        stored = records.read(connection, plan.unit)
        self.newly_accepted = sorted(set(accepted).difference(stored.needs.accepted))
        self._dropped = _dropped_items(plan)
        self.record = stored._replace(needs=stored.needs.accepting(accepted))
        """The record with the risks that the command accepts."""

    def check(self, seen_data: Sequence[str], node: str, *, is_add: bool, is_standby: bool) -> None:
        """Refuse an unsafe setup. `units set` is refused only for a danger that it introduces."""
        safety = self.safety
        # The administrator drops these on purpose, and has to begin on one of the hosts.
        record = self.record._replace(needs=self.record.needs.without(self._dropped))
        reasons: list[str] = []
        if is_add:
            reasons += safety.lacking(record)
            reasons += safety.contested_disks(record, self._other_records())
            if self._plan.starts_agent and self._is_running and not is_standby:
                reasons += self._takeover_vetoes(node)
            reasons += safety.local_data(record, seen_data)
        if is_add or FENCE in self._dropped:
            reasons += safety.unprotected(record)
        if reasons:
            refuse(reasons[0])

    def _takeover_vetoes(self, node: str) -> Iterator[str]:
        """Describe why this host must not keep running the service. Its agent would claim it."""
        record = self.record
        setup = self.safety.setup
        if record.is_claim_unknown:
            return
        host = Claimant(node, Files(record.unit).machine_id(), record.claim.cluster)
        messages = vetoes.in_use_elsewhere(record, setup, host)
        if self.safety.pinned_data(record, ()):
            messages += vetoes.without_data(record, setup, host)
        for message in messages:
            yield f"{record.unit} is running on this host, and must be stopped first: {message}"

    def _other_records(self) -> list[SetRecord]:
        """Return the records of the other sets, if this set has a disk to compare with them."""
        if not any(self.safety.setup.mounts.values()):
            return []
        units = {key.partition("/")[0] for key in below(self._connection, keys.SETS)}
        return [records.read(self._connection, unit) for unit in sorted(units - {self._plan.unit})]

    def save_accepted(self) -> None:
        def accept(record: SetRecord) -> SetRecord:
            return record._replace(needs=record.needs.accepting(self.newly_accepted))

        if self.newly_accepted:
            records.change(self._connection, self._plan.unit, accept)

    def remove_dropped(self) -> None:
        """Remove what the holder has dropped from the record. Its agent would do that too, but the
        administrator may restart the agent first."""

        def drop(record: SetRecord) -> SetRecord:
            return record._replace(needs=record.needs.without(self._dropped))

        if self._dropped:
            records.change(self._connection, self._plan.unit, drop)

    def warnings(self, seen_data: Sequence[str], node: str) -> list[str]:
        """Say so if the set does not fail over automatically. `seen_data` is on `node`."""
        record = self.record
        if pinned := self.safety.pinned_data(record, seen_data):
            return [
                f"{record.unit}: {vetoes.no_failover(record, pinned, record.data_node or node)}"
            ]
        if hazards := record.needs.unaccepted(self.safety.setup.hazards):
            return [f"{record.unit}: {vetoes.manual_failover(record, hazards)}"]
        return []

    def explains(self, own: Candidate) -> bool:
        """Return whether this host is ineligible for a reason that does not make `add` fail."""
        # A new holder may have recorded its needs while this command was running.
        record = records.read(self._connection, self._plan.unit)
        lacking = vetoes.lacking_addresses(record, self.safety.setup)
        if any(own.state.endswith(message) for message in lacking):
            return True
        return own.is_vetoed and bool(record.needs.pinned_data)


def _dropped_items(plan: Plan) -> list[str]:
    """Return the safeguards and addresses that the plan removes from this host's set."""
    items = sorted(effects.dropped_ips(plan))
    if plan.old_table.get(FENCE) and not plan.settings.margins.fences:
        items.append(FENCE)
    check = plan.settings.check
    was_exclusive = plan.old_table.get("check", {}).get(EXCLUSIVE)
    if was_exclusive and (check is None or not check.exclusive):
        items.append(EXCLUSIVE)
    return items
