"""What the store should do, as plainly as possible: all states are kept, each as a dictionary."""

from __future__ import annotations

import operator
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import (
    Changed,
    Compare,
    Delete,
    DeletePrefix,
    Get,
    Invalid,
    Operation,
    Put,
    Refused,
    Txn,
)
from raftd.state_machine.kv.outcome import Done, Outcome
from raftd.state_machine.kv.queries import Item, Lease
from tests.raftd.state_machine.kv.store import TERM

State = dict[bytes, Item]
REFUSED = Refused("")
SIGNS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


class Model:
    def __init__(self) -> None:
        self.states: list[State] = [{}]
        """After each revision, from 0 on."""
        self.trimmed = 0
        self.leases: dict[int, Lease] = {}

    @property
    def now(self) -> State:
        return self.states[-1]

    def apply(self, command: commands.Command) -> Outcome | commands.Result:
        before, revision = self.now, len(self.states)
        state = dict(before)
        self.states.append(state)
        match command:
            case Put(key):
                if not self._accepts(command):
                    return REFUSED
                _change(state, command, revision)
                return Changed(revision, key in before)
            case Delete(key):
                _change(state, command, revision)
                return Changed(revision, key in before)
            case commands.Trim(up_to):
                done = min(up_to, revision) > self.trimmed
                self.trimmed = max(self.trimmed, min(up_to, revision))
                return Changed(revision, done)
            case Txn():
                changed = list(_puts(before, command))
                if any(_covers(a, b) for a in changed for b in changed if a is not b):
                    return Invalid("a transaction changes a key only once")
                if not all(map(self._accepts, changed)):
                    return REFUSED
                return _transact(before, state, command, revision)
            case _:
                return self._change_leases(state, command, revision)

    def _accepts(self, change: commands.KeyWrite) -> bool:
        if not isinstance(change, Put) or not change.lease:
            return True
        return change.lease in self.leases and not self.leases[change.lease].closed

    def _change_leases(
        self, state: State, command: commands.LeaseCommand, revision: int
    ) -> commands.Result:
        leases = self.leases
        changed: set[int] = set()
        match command:
            case commands.LeaseGrant(ttl_ms, id_):
                id_ = id_ or revision
                if id_ in leases:
                    return REFUSED
                leases[id_] = Lease(id_, revision, ttl_ms, 0, "", "n1", 1000)
            case commands.LeaseClose(id_, reason) if id_ in leases:
                leases[id_] = replace(leases[id_], closed=reason)
                changed = {id_}
            case commands.LeaseAge(term, ages) if term == TERM:
                for id_, granted, age_ms in ages:
                    if id_ in leases and leases[id_].granted == granted:
                        leases[id_] = replace(leases[id_], age_ms=age_ms)
                        changed.add(id_)
            case commands.LeaseRevoke(ids):
                changed = {*ids} & {*leases}
                self._end(state, changed)
            case commands.LeaseEnd(term, ended) if term == TERM:
                changed = {
                    i for i, granted in ended if i in leases and leases[i].granted == granted
                }
                self._end(state, changed)
        return Changed(revision, bool(changed))

    def _end(self, state: State, ended: set[int]) -> None:
        for id_ in ended:
            del self.leases[id_]
        for key in [key for key, item in state.items() if item.lease in ended]:
            del state[key]


def _transact(before: State, state: State, txn: Txn, revision: int) -> Outcome:
    failed = _failed(before, txn)
    results = []
    for each in txn.otherwise if failed else txn.then:
        if isinstance(each, Txn):
            results.append(Done(txn=_transact(before, state, each, revision)))
        elif isinstance(each, Get):
            results.append(Done((state[each.key],) if each.key in state else ()))
        elif isinstance(each, commands.Range):
            results.append(Done(*find(state, each)))
        else:
            count = _change(state, each, revision)
            results.append(Done(deleted=0 if isinstance(each, Put) else count))
    return Outcome(revision, failed, tuple(results))


def find(state: State, wanted: commands.Range) -> tuple[tuple[Item, ...], bool]:
    keys = [
        key
        for key in sorted(state)
        if key.startswith(wanted.prefix) and (wanted.after is None or key > wanted.after)
    ]
    return tuple(state[key] for key in keys[: wanted.limit]), len(keys) > wanted.limit


def _change(state: State, change: commands.KeyWrite, revision: int) -> int:
    """Returns how many keys were changed."""
    if isinstance(change, Put):
        old = state.get(change.key, Item(change.key, b"", revision, 0, 0))
        state[change.key] = Item(
            change.key, change.value, old.created, revision, old.version + 1, change.lease
        )
        return 1
    keys = [key for key in sorted(state) if _covers(change, Put(key, b""))]
    if isinstance(change, DeletePrefix):
        keys = keys[: change.limit]
    for key in keys:
        del state[key]
    return len(keys)


def _covers(change: commands.KeyWrite, put: commands.KeyWrite) -> bool:
    if not isinstance(put, Put):
        return False
    if isinstance(change, DeletePrefix):
        return put.key.startswith(change.prefix)
    return change.key == put.key


def _puts(before: State, txn: Txn) -> Iterator[commands.KeyWrite]:
    """All changes that would be made."""
    each: Operation
    for each in txn.otherwise if _failed(before, txn) else txn.then:
        if isinstance(each, Txn):
            yield from _puts(before, each)
        elif isinstance(each, Put | Delete | DeletePrefix):
            yield each


def _failed(state: State, txn: Txn) -> tuple[int, ...]:
    return tuple(n for n, each in enumerate(txn.compare) if not _is_true(state, each))


def _is_true(state: State, compare: Compare) -> bool:
    if compare.subject == "held":
        waiting = [
            item.created
            for key, item in state.items()
            if item.lease and key == b"%s/%x" % (compare.key, item.lease)
        ]
        found: Any = min(waiting, default=0)
    elif compare.key in state:
        found = getattr(state[compare.key], compare.subject)
    elif compare.subject == "value":
        return False
    else:
        found = 0
    result: bool = SIGNS[compare.sign](found, compare.operand)
    return result
