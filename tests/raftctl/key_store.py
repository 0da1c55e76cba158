"""`KeyStore`: a fake store that evaluates transactions, and lets other clients interfere."""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import NamedTuple

from raftd.ha.cluster.encoding import from_wire
from tests.raftd.client.answers import base64
from tests.support.fake_daemon import AnswerTable, Parameters

LEASE = 9
"""The ID of every lease that the store grants."""
_UNITS = "raftd/units/"
_SIGNS = {"=": operator.eq, "!=": operator.ne, ">": operator.gt, "<": operator.lt}


class Entry(NamedTuple):
    """A key's value and revisions. The defaults describe a key that does not exist."""

    value: str | None = None
    created: int = 0
    modified: int = 0
    version: int = 0


class KeyStore:
    """The keys of a cluster. The key raftd/units/UNIT/N stands for the agent of UNIT on nodeN."""

    def __init__(self, node: AnswerTable) -> None:
        self._revisions: list[dict[str, Entry]] = [{}]
        self._interferences: dict[int, Callable[[], object]] = {}
        self._transactions = 0
        self.tokens: dict[str, int] = {}
        """The fencing token of each lock that is held."""
        node.answers.update(
            Get=self._get,
            Range=self._range,
            Put=self._put,
            Txn=self._txn,
            Locks=self._locks,
            Grant=lambda asked: {"lease": LEASE, "ttl_ms": asked["ttl_ms"], "until_ms": 0},
            Revoke={"existed": True},
            Close={"existed": True},
        )

    @property
    def revision(self) -> int:
        return len(self._revisions) - 1

    def get(self, key: str) -> str | None:
        return self._entry(key).value

    def set(self, key: str, value: str | None) -> None:
        """Write the key at a new revision. The value None deletes it."""
        old = self._entry(key)
        entries = dict(self._revisions[-1])
        self._revisions.append(entries)
        if value is None:
            entries.pop(key, None)
        else:
            entries[key] = Entry(
                value, old.created or self.revision, self.revision, old.version + 1
            )

    def before_transaction(self, interfere: Callable[[], object], number: int = 1) -> None:
        """Call `interfere` just before the transaction with this number, counted from now."""
        self._interferences[self._transactions + number] = interfere

    def _entry(self, key: str) -> Entry:
        return self._revisions[-1].get(key, Entry())

    def _get(self, asked: Parameters) -> Parameters:
        items = self._range({"prefix": asked["key"]})["items"]
        matches = [item for item in items if item["key"] == asked["key"]]
        return {"item": matches[0] if matches else None, "revision": self.revision}

    def _range(self, asked: Parameters) -> Parameters:
        revision = asked.get("revision") or self.revision
        items = []
        for key, entry in sorted(self._revisions[revision].items()):
            if key.startswith(_text(asked["prefix"])):
                items.append(entry._asdict() | {"key": base64(key), "value": base64(entry.value)})
        return {"items": items, "more": False, "revision": revision}

    def _put(self, asked: Parameters) -> Parameters:
        key = _text(asked["key"])
        existed = self.get(key) is not None
        self.set(key, _text(asked["value"]))
        return {"revision": self.revision, "existed": existed}

    def _txn(self, asked: Parameters) -> Parameters:
        self._transactions += 1
        if interfere := self._interferences.pop(self._transactions, None):
            interfere()
        return self._evaluate(asked)

    def _evaluate(self, txn: Parameters) -> Parameters:
        compares = txn.get("compare", [])
        failed = [number for number, compare in enumerate(compares) if not self._holds(compare)]
        operations = txn.get("otherwise" if failed else "then", [])
        results = [self._execute(operation) for operation in operations]
        return {
            "succeeded": not failed,
            "revision": self.revision,
            "failed": failed,
            "results": results,
        }

    def _holds(self, compare: Parameters) -> bool:
        key = _text(compare["key"])
        entry = self._entry(key)
        facts = entry._asdict()
        facts["value"] = None if entry.value is None else base64(entry.value)
        facts["absent"] = entry.value is None
        facts["held"] = self.tokens.get(key, 0)
        (subject,) = compare.keys() & facts.keys()
        return _SIGNS[compare.get("is", "=")](facts[subject], compare[subject])

    def _execute(self, operation: Parameters) -> Parameters:
        result: Parameters = {"items": [], "more": False, "deleted": 0}
        if "put" in operation:
            self.set(_text(operation["put"]), _text(operation["value"]))
        elif "delete" in operation:
            self.set(_text(operation["delete"]), None)
        elif "get" in operation:
            result["items"] = self._range({"prefix": operation["get"]})["items"]
        else:
            result["txn"] = self._evaluate(operation["txn"])
        return result

    def _locks(self, _: Parameters) -> Parameters:
        claims = []
        for key, entry in self._revisions[-1].items():  # in the order of their creation
            if key.startswith(_UNITS):
                lock, _, lease = key.rpartition("/")
                claim = {"lock": base64(lock), "process": base64(entry.value), "since_ms": 0}
                claims.append(claim | {"lease": int(lease), "node": f"node{lease}"})
        return {"claims": claims}


def _text(data: str) -> str:
    return from_wire(data).decode()
