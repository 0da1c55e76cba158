"""`KeyStore`: the real tables of keys and leases in memory, without a cluster or an event loop.

A test arranges and inspects the keys directly, and can let another client interfere just before a
transaction. The code under test reaches the store through a fake node, or through `do`.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import msgspec

from raftd.client.calls import Call
from raftd.client.errors import CallError
from raftd.client.protocol import KV, LEASES
from raftd.state_machine.kv import commands, outcome, queries
from raftd.state_machine.kv.schema import last_event_id
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.state_machine import Committed
from raftd.varlink.handlers import txn as transactions
from raftd.workloads.keys import UNITS
from tests.support import canned
from tests.support.database import memory_database
from tests.support.fake_daemon import AnswerTable, Error, Parameters

T = TypeVar("T")

_FIRST_REVISION = 100
"""A granted lease has its revision as its ID, which leaves the smaller IDs to the tests."""
_TTL_MS = 15_000


class KeyStore:
    """The keys and leases of a cluster. If `node` is given, it answers its calls from this store.

    The key raftd/units/UNIT/N stands for the agent of UNIT on nodeN, which has the lease N."""

    def __init__(self, node: AnswerTable | None = None) -> None:
        self.revision = _FIRST_REVISION
        self.node = "node1"
        """The node that receives the calls."""
        self.now_ms: Callable[[], int] = lambda: canned.NOW_MS
        """The leader's clock."""
        self.answers: dict[str, Callable[[Parameters], Parameters | Error]] = {
            "Get": partial(self._answer_read, KeyStore._get),
            "Range": partial(self._answer_read, KeyStore._range),
            "History": partial(self._answer_read, KeyStore._history),
            "Put": self._put,
            "Delete": self._delete,
            "Txn": self._txn,
            "Grant": self._grant,
            "KeepAlive": self._keep_alive,
            "Revoke": self._revoke,
            "Close": self._close,
            "List": partial(self._answer_read, KeyStore._list),
            "Locks": partial(self._answer_read, KeyStore._locks),
        }
        self.local_copy: KeyStore | None = None
        """What stale reads see instead of the current keys: see `fall_behind`."""
        self._interferences: dict[int, Callable[[], object]] = {}
        self._transactions = 0
        self._tables = KeyValueTables()
        self._cursor = memory_database().cursor()
        for statement in self._tables.schema.values():
            self._cursor.execute(statement)
        if node is not None:
            node.answers.update(self.answers)

    # ---- what the test and other clients do

    def get(self, key: str) -> str | None:
        item = self.item(key)
        return None if item is None else item.value.decode()

    def item(self, key: str) -> queries.Item | None:
        return next(iter(self._query(commands.Get(key.encode())).items), None)

    def values(self, prefix: str = "") -> dict[str, str]:
        """Return the full keys that begin with `prefix`, and their values."""
        items = self._query(commands.Range(prefix.encode())).items
        return {item.key.decode(): item.value.decode() for item in items}

    def events(self, key: str) -> tuple[queries.Event, ...]:
        """Return the changes of the key, newest first."""
        return self._query(queries.History(key.encode())).events

    def set(
        self, key: str, value: str | None, *, lease: int = 0, node: str = "", time_ms: int = 0
    ) -> None:
        """Write the key at a new revision, and grant `lease` if needed. None deletes the key."""
        if value is None:
            self._apply(commands.Delete(key.encode()), node, time_ms)
            return
        if key.startswith(UNITS) and not lease:
            lease = int(key.rpartition("/")[2], 16)
            node = node or f"node{lease}"
        if lease and lease not in self.leases():
            self.grant(node, lease)
        self._apply(commands.Put(key.encode(), value.encode(), lease), node, time_ms)

    def leases(self) -> dict[int, queries.Lease]:
        return {lease.id: lease for lease in self._query(queries.Leases()).leases}

    def grant(self, node: str = "", lease: int = 0, ttl_ms: int = _TTL_MS) -> int:
        """Grant a lease to a process on `node`, and return its ID."""
        self._apply(commands.LeaseGrant(ttl_ms, lease), node)
        return lease or self.revision

    def revoke(self, lease: int) -> bool:
        """Delete a lease and its keys, and return whether it existed."""
        return self._apply(commands.LeaseRevoke((lease,))).existed

    def copy(self) -> KeyStore:
        """Return a store that has the current keys and leases, and gets no further changes."""
        copy = KeyStore()
        copy.revision = self.revision
        self._cursor.connection.backup(copy._cursor.connection)
        return copy

    def fall_behind(self) -> None:
        """Hide all further changes from stale reads, as a node does that lags behind the leader."""
        self.local_copy = self.copy()

    def before_transaction(self, interfere: Callable[[], object], number: int = 1) -> None:
        """Call `interfere` just before the transaction with this number, counted from now."""
        self._interferences[self._transactions + number] = interfere

    def do(self, call: Call[T]) -> T:
        """Make a typed call without a fake node, in place of `NodeConnection.do`."""
        reply = self.answers[call.method.rpartition(".")[2]](call.parameters)
        if isinstance(reply, Error):
            return call.refused(CallError(reply.name, dict(reply.parameters)))
        return call.answer(reply)

    # ---- the tables

    def _apply(self, command: commands.BaseCommand, node: str = "", time_ms: int = 0) -> Any:
        self.revision += 1
        body = commands.encode(command)
        entry = Committed(self.revision, 1, time_ms or self.now_ms(), body, 0, node or self.node)
        result = commands.decode_result(self._tables.apply(self._cursor, entry))
        assert isinstance(result, commands.Changed | commands.Decided), result
        return result

    def _query(self, query: queries.Query) -> Any:
        answer = self._tables.query(self._cursor, commands.encode(query), self.revision)
        return queries.decode_answer(answer)

    def _read(self, read: commands.Get | commands.Range, revision: int | None) -> queries.Items:
        if revision is None:
            return self._query(read)
        return self._query(queries.ReadAt(False, ((last_event_id(revision), read),))).pages[0]

    # ---- the methods

    def _answer_read(self, read: Callable[[KeyStore, Parameters], T], asked: Parameters) -> T:
        if self.local_copy is not None and asked.get("stale"):
            return read(self.local_copy, asked)
        return read(self, asked)

    def _get(self, asked: Parameters) -> Parameters | Error:
        items = self._read(commands.Get(_bytes(asked["key"])), asked.get("revision")).items
        if not items:
            return Error(f"{KV}.NotFound", {"key": asked["key"]})
        return _reply(item=transactions.item(items[0]))

    def _range(self, asked: Parameters) -> Parameters:
        after = _bytes(asked["after"]) if "after" in asked else None
        query = commands.Range(_bytes(asked["prefix"]), asked["limit"], after)
        page = self._read(query, asked.get("revision"))
        items = [transactions.item(item) for item in page.items]
        return _reply(items=items, more=page.more, revision=asked.get("revision", self.revision))

    def _history(self, asked: Parameters) -> Parameters:
        key = _bytes(asked["key"])
        page = self._query(
            queries.History(key, asked.get("prefix", False), asked.get("before"), asked["limit"])
        )
        events = [_fields(event) for event in page.events]
        return _reply(events=events, more=page.more, trimmed=page.trimmed)

    def _put(self, asked: Parameters) -> Parameters:
        put = commands.Put(_bytes(asked["key"]), _bytes(asked["value"]), asked.get("lease", 0))
        changed = self._apply(put)
        return _reply(revision=changed.revision, existed=changed.existed)

    def _delete(self, asked: Parameters) -> Parameters:
        kind = commands.DeletePrefix if asked.get("prefix") else commands.Delete
        (deleted,) = self._apply(commands.Txn((), (kind(_bytes(asked["key"])),))).counts
        return _reply(revision=self.revision, existed=deleted > 0, deleted=deleted)

    def _txn(self, asked: Parameters) -> Parameters:
        self._transactions += 1
        if interfere := self._interferences.pop(self._transactions, None):
            interfere()
        parts = {name: asked.get(name) for name in ("compare", "then", "otherwise")}
        given = msgspec.convert(parts, transactions.Inner)
        txn = transactions.to_txn(given.compare, given.then, given.otherwise)
        decided = self._apply(txn)
        reads = outcome.reads(txn, decided)
        pages = () if reads is None else self._query(reads).pages
        return _reply(**transactions.reply(outcome.outcome(txn, decided, pages)))

    def _grant(self, asked: Parameters) -> Parameters | Error:
        return self._keep_alive({"lease": self.grant(ttl_ms=asked["ttl_ms"])})

    def _keep_alive(self, asked: Parameters) -> Parameters | Error:
        lease = self.leases().get(asked["lease"])
        if lease is None:
            return Error(f"{LEASES}.Lost", {"lease": asked["lease"], "reason": "it has expired"})
        return _reply(lease=lease.id, ttl_ms=lease.ttl_ms, until_ms=0)

    def _revoke(self, asked: Parameters) -> Parameters:
        return _reply(existed=self.revoke(asked["lease"]))

    def _close(self, asked: Parameters) -> Parameters:
        changed = self._apply(commands.LeaseClose(asked["lease"], asked["reason"]))
        return _reply(existed=changed.existed)

    def _list(self, _: Parameters) -> Parameters:
        return _reply(leases=[_fields(lease) for lease in self.leases().values()])

    def _locks(self, asked: Parameters) -> Parameters:
        lock = _bytes(asked["lock"]) if "lock" in asked else None
        return _reply(claims=[_fields(claim) for claim in self._query(queries.Locks(lock)).claims])


def _bytes(base64: str) -> bytes:
    return msgspec.convert(base64, bytes)


def _fields(struct: msgspec.Struct) -> Parameters:
    """Return the fields by name. The tables store an absent optional field as 0 or ""."""
    fields = msgspec.structs.asdict(struct)
    for name in fields.keys() & {"lease", "closed", "client"}:
        fields[name] = fields[name] or None
    return fields


def _reply(**fields: object) -> Parameters:
    """Return the fields as a client receives them."""
    return json.loads(msgspec.json.encode(fields))
