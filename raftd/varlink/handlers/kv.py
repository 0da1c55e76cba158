"""io.raftd.KV: translates the parameters and replies of raftd.api.kv.store, which does the work."""

from __future__ import annotations

from functools import partial

import msgspec

from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, timeout_seconds, within
from raftd.api.kv import trimming
from raftd.api.kv.revisions import WatchUpdate
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.state_machine.kv.commands import MAX_RANGE, Changed, DeletePrefix, Txn
from raftd.state_machine.kv.outcome import Outcome
from raftd.state_machine.kv.queries import Event, Events, Item, Items
from raftd.varlink import message
from raftd.varlink.handlers import compare_and_set
from raftd.varlink.handlers import txn as transactions
from raftd.varlink.handlers.call import (
    Call,
    Later,
    Reply,
    from_base64,
)
from raftd.varlink.handlers.txn import Compare, Operation
from raftd.varlink.protocol import EXPECTED_MORE, CallError
from raftd.varlink.protocol import KV as INTERFACE


class KV:
    def __init__(self, store: Store, watches: Watches) -> None:
        self._store = store
        self._watches = watches

    def put(
        self, call: Call, key: bytes, value: bytes, lease: int | None, timeout_ms: int | None
    ) -> Later[Changed]:
        within("lease", lease)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        return Later(
            self._store.put(key, value, lease or 0, caller=call.caller, timeout=timeout), _changed
        )

    def delete(
        self, call: Call, key: bytes, prefix: bool | None, timeout_ms: int | None
    ) -> Later[Changed] | Later[Outcome]:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        if not prefix:
            return Later(self._store.delete(key, caller=call.caller, timeout=timeout), _deleted)
        txn = Txn((), (DeletePrefix(key),))
        return Later(self._store.txn(txn, caller=call.caller, timeout=timeout), _all_deleted)

    def compare_and_set(
        self,
        call: Call,
        key: bytes,
        expected_revision: int | None,
        expected_value: bytes | None,
        absent: bool | None,
        value: bytes | None,
        timeout_ms: int | None,
    ) -> Later[Outcome]:
        txn = compare_and_set.to_txn(key, expected_revision, expected_value, absent, value)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        answer = self._store.txn(txn, caller=call.caller, timeout=timeout)
        return Later(answer, partial(compare_and_set.reply, txn))

    def txn(
        self,
        call: Call,
        compare: list[Compare] | None,
        then: list[Operation] | None,
        otherwise: list[Operation] | None,
        timeout_ms: int | None,
    ) -> Later[Outcome]:
        txn = transactions.to_txn(compare, then, otherwise)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        return Later(self._store.txn(txn, caller=call.caller, timeout=timeout), transactions.reply)

    def get(
        self,
        call: Call,
        key: str,
        revision: int | None,
        stale: bool | None,
        timeout_ms: int | None,
    ) -> Later[Item | None]:
        """Read a key. `key` arrives as base64, so that NotFound can echo it unchanged."""
        answer = self._store.get(
            from_base64("key", key),
            revision=revision,
            stale=stale is True,
            caller=call.caller,
            timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
        )
        return Later(answer, partial(_found, key))

    def range(
        self,
        call: Call,
        prefix: bytes | None,
        limit: int | None,
        after: bytes | None,
        revision: int | None,
        stale: bool | None,
        timeout_ms: int | None,
    ) -> Later[Items]:
        answer = self._store.range(
            prefix or b"",
            limit=MAX_RANGE if limit is None else limit,
            after=after,
            revision=revision,
            stale=stale is True,
            caller=call.caller,
            timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
        )
        return Later(answer, partial(_listed, revision))

    def history(
        self,
        call: Call,
        key: bytes,
        prefix: bool | None,
        before: int | None,
        limit: int | None,
        stale: bool | None,
        timeout_ms: int | None,
    ) -> Later[Events]:
        answer = self._store.history(
            key,
            prefix=prefix is True,
            before=before,
            limit=MAX_RANGE if limit is None else limit,
            stale=stale is True,
            caller=call.caller,
            timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
        )
        return Later(answer, _happened)

    async def trim(self, call: Call, revision: int, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        await trimming.trim(self._store, revision, caller=call.caller, timeout=timeout)
        return {}

    async def watch(self, call: Call, key: bytes, prefix: bool | None, after: int | None) -> Reply:
        if call.send is None:
            raise CallError(EXPECTED_MORE)
        with self._watches.watch(
            key,
            prefix=prefix is True,
            after=after,
            caller=call.caller,
            encode=_encode_change,
            send_now=call.send_now,
        ) as watch:
            while True:
                await call.send(await watch.next())


def _changed(changed: Changed) -> Reply:
    return {"revision": changed.revision, "existed": changed.existed}


def _deleted(changed: Changed) -> Reply:
    return {**_changed(changed), "deleted": int(changed.existed)}


def _all_deleted(outcome: Outcome) -> Reply:
    deleted = outcome.results[0].deleted
    return {"revision": outcome.revision, "existed": deleted > 0, "deleted": deleted}


def _found(key: str, item: Item | None) -> Reply:
    if item is None:
        raise CallError(f"{INTERFACE}.NotFound", {"key": key})
    return {"item": transactions.item(item)}


def _listed(revision: int | None, found: Items) -> Reply:
    return {
        "items": [transactions.item(item) for item in found.items],
        "more": found.more,
        "revision": revision or found.applied_index,
    }


def _happened(found: Events) -> Reply:
    events = [_event(each) for each in found.events]
    return {"events": events, "more": found.more, "trimmed": found.trimmed}


def _encode_change(change: WatchUpdate) -> bytes:
    events = [_event(each) for each in change.events]
    return message.encode_part({"revision": change.revision, "events": events})


def _event(event: Event) -> Reply:
    fields = msgspec.structs.asdict(event)
    del fields["previous"]
    fields["lease"] = event.lease or None
    if not event.client:
        del fields["client"]
    return fields
