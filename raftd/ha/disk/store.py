"""`Store` reads and writes the record of one disk.

Writes stall while a handler starts, so this module does not load the typed client library.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftd.client.protocol import KV, NODE
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster.encoding import from_wire, wire
from raftd.ha.cluster.session import Session
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.workloads import disks
from raftd.workloads.disk_rules import Rule
from raftd.workloads.disks import Record
from raftd.workloads.keys import DISKS, REPLICAS

_TIMEOUT_S = 3.0


class Store:
    """All methods raise Failure."""

    def __init__(self, session: Session, name: str, clock: Clock) -> None:
        self.clock = clock
        self.session = session
        self.name = name
        self.cluster = ""
        """The cluster's id. It is read again for each connection, because a restore changes it."""
        self._key = wire(f"{DISKS}{name}".encode())
        self._unchanged: dict[str, object] = {}
        """The condition that the record is still as `read` has last found it."""

    @staticmethod
    def of(copy: Copy, clock: Clock) -> Store:
        session = Session()
        session.socket, session.timeout = copy.socket, _TIMEOUT_S
        return Store(session, copy.name, clock)

    def call(self, method: str, *, changes: bool = False, **parameters: object) -> dict[str, Any]:
        parameters.setdefault("timeout_ms", self.session.timeout_ms)
        try:
            return self.session.call(method, parameters, changes=changes)
        except Failure:
            self.session.close()
            self.cluster = ""
            raise

    def read(self) -> Record | None:
        """Read the record linearizably, and remember its revision for `write`."""
        if not self.cluster:
            self.cluster = self.call(f"{NODE}.GetStatus", timeout_ms=20)["status"]["cluster_id"]
        for item in self.call(f"{KV}.Range", prefix=self._key, limit=1)["items"]:
            if item["key"] == self._key:
                self._unchanged = {"modified": item["modified"]}
                return disks.decode_record(from_wire(item["value"]))
        self._unchanged = {"absent": True}
        return None

    def read_for(self, copy: Copy) -> Record:
        """Read the record that applies to `copy`."""
        record = self.read() or copy.record
        if record.id != copy.record.id or copy.node not in record.hosts:
            refuse(
                f"the copy on this host no longer belongs to the disk {copy.name}:"
                f" run `raftctl disks remove {copy.name}` here"
            )
        return record

    def write(self, record: Record) -> None:
        """Replace the record, unless it has changed since the last `read`."""
        change = {"put": self._key, "value": wire(disks.encode(record).encode())}
        self._commit([], [change])

    def delete(self, entries: Mapping[str, int]) -> None:
        """Delete the record together with the keys in `entries`, which maps each to the revision
        at which it was last changed. Delete nothing if one of them has changed since."""
        conditions = []
        deletions = [{"delete": self._key}]
        for name, modified in entries.items():
            key = wire(name.encode())
            conditions.append({"key": key, "modified": modified})
            deletions.append({"delete": key})
        self._commit(conditions, deletions)

    def _commit(self, conditions: Sequence[object], changes: Sequence[object]) -> None:
        """Make the changes if the conditions hold, and the record is as `read` has found it."""
        compare = [{"key": self._key, **self._unchanged}, *conditions]
        if not self.call(f"{KV}.Txn", changes=True, compare=compare, then=changes)["succeeded"]:
            message = f"the state of the disk {self.name} has just changed: try again"
            raise Failure(message, ExitCode.COMPARE_FAILED)

    def write_current(self, record: Record, *hosts: str) -> Record:
        """Write the record with `hosts` as its list of current copies, and return it."""
        record = record.with_current(hosts, self.cluster, self.clock.unix_ms())
        self.write(record)
        return record

    def decide(self, copy: Copy, rule: Rule) -> tuple[bool, Record]:
        """Apply a rule. Return whether it allows the action, and the resulting record."""
        record = self.read_for(copy)
        # DRBD's state is read after the record, as disk_rules requires. If the record changes after
        # it was read, the write below fails, and so does the decision.
        allows, write = rule(record.listing(copy.node, self.cluster), copy.read_view())
        if write is not None:
            current_hosts = []
            if write.me:
                current_hosts.append(copy.node)
            if write.peer:
                current_hosts.append(copy.peer)
            record = self.write_current(record, *current_hosts)
        return allows, record

    def report_key(self, node: str) -> str:
        return wire(f"{REPLICAS}{self.name}/{node}".encode())
