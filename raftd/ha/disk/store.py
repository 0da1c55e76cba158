"""`Store` reads and writes the record of one disk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TypeVar

from raftd.client import calls
from raftd.client.calls import Call
from raftd.client.values import Delete, Put
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.workloads import disks
from raftd.workloads.disk_rules import Rule
from raftd.workloads.disks import Record
from raftd.workloads.keys import DISKS, REPLICAS

T = TypeVar("T")

_TIMEOUT_S = 3.0


class Store:
    """All methods raise Failure."""

    def __init__(self, connection: NodeConnection, name: str, clock: Clock) -> None:
        self.clock = clock
        self.connection = connection
        self.name = name
        self.cluster = ""
        """The cluster's id. It is read again for each connection, because a restore changes it."""
        self._key = DISKS + name
        self._revision = conditional.ABSENT
        """The revision of the record that `read` has last found."""

    @staticmethod
    def of(copy: Copy, clock: Clock) -> Store:
        connection = NodeConnection()
        connection.socket, connection.timeout = copy.socket, _TIMEOUT_S
        return Store(connection, copy.name, clock)

    def do(self, call: Call[T]) -> T:
        with self._reconnecting():
            return self.connection.do(call)

    @contextmanager
    def _reconnecting(self) -> Iterator[None]:
        """After a Failure, make the next call use a new connection."""
        try:
            yield
        except Failure:
            self.connection.close()
            self.cluster = ""
            raise

    def read(self) -> Record | None:
        """Read the record linearizably, and remember its revision for `write`."""
        if not self.cluster:
            self.cluster = self.do(node_calls.status(peer_timeout_ms=20)).cluster_id
        item = self.do(calls.get(self._key, None, stale=False))
        if item is None:
            self._revision = conditional.ABSENT
            return None
        self._revision = item.modified
        return disks.decode_record(item.value)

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
        self._commit({self._key: self._revision}, Put(self._key, disks.encode(record)))

    def delete(self, entries: Mapping[str, int]) -> None:
        """Delete the record together with the keys in `entries`, which maps each to the revision
        at which it was last changed. Delete nothing if one of them has changed since."""
        revisions = {self._key: self._revision, **entries}
        self._commit(revisions, Delete(self._key), *map(Delete, entries))

    def _commit(self, revisions: Mapping[str, int], *changes: Put | Delete) -> None:
        with self._reconnecting():
            is_written = conditional.write(self.connection, revisions, *changes)
        if not is_written:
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
        return f"{REPLICAS}{self.name}/{node}"
