"""Mutations of transactions and watches."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from sqlite3 import Cursor
from typing import Any

import trio

from raftd.api.kv import watches
from raftd.api.kv.watch_index import WatchIndex
from raftd.api.kv.watches import Watch, Watches
from raftd.state_machine.kv import history, outcome, transactions
from raftd.state_machine.kv.commands import Operation, Txn
from raftd.state_machine.kv.queries import Followed, Following, Trimmed
from tests.simulation.mutations import mutation
from tests.simulation.simulator.patches import Patches
from tests.simulation.stories import store as stories_store

# ---- transactions


@mutation("a transaction does its changes although a comparison is false", "watches")
def then_although_false(patches: Patches) -> None:
    def branch(txn: Txn, failed: Callable[[Txn], tuple[int, ...]]) -> Iterator[Operation]:
        failed(txn)
        yield from txn.then

    patches.set(transactions, "branch", branch)
    patches.set(outcome, "branch", branch)


@mutation("the changes of a transaction that is refused half-way stay", "watches")
def refused_half_way(patches: Patches) -> None:
    patches.set(transactions, "_all_or_nothing", transactions._do_all)


@mutation("a key that does not exist passes any comparison", "watches")
def missing_key_passes(patches: Patches) -> None:
    def is_true(cursor: Cursor, compare: Any, holders: Any) -> bool:
        missing = cursor.execute(transactions._FIND, (compare.key,)).fetchone() is None
        return missing or original(cursor, compare, holders)

    original = patches.set(transactions, "_is_true", is_true)


# ---- watches


@mutation("a watcher counts changes as read before it has read them", "watches")
def position_before_the_read(patches: Patches) -> None:
    async def read(self: Watch) -> None:
        after, self._position = self._position, max(self._position, self._watches.seen)
        if after < self._position:
            await self._read_page(after)

    patches.set(Watch, "_read", read)


@mutation("a watcher that finds nothing in a part of the history does not read on", "watches")
def reads_one_part(patches: Patches) -> None:
    async def read(self: Watch) -> None:
        if self._position < self._watches.seen:
            await self._read_page(self._position)

    patches.set(Watch, "_read", read)


@mutation("a watcher that could not take new changes counts them as sent", "watches")
def refused_and_lost(patches: Patches) -> None:
    def pass_on(self: Watch, first: int, last: int, encoded: Any) -> None:
        is_waiting = self._wakeup is not None and not self._wakeup.is_set()
        original(self, first, last, encoded)
        if is_waiting:
            self._position = last

    original = patches.set(Watch, "pass_on", pass_on)


@mutation("new changes are sent to a watcher that has seen a part of them", "watches")
def sent_twice(patches: Patches) -> None:
    def pass_on(self: Watch, first: int, last: int, encoded: Any) -> None:
        if self._wakeup is not None:
            self._position = min(self._position, first - 1)
        original(self, first, last, encoded)

    original = patches.set(Watch, "pass_on", pass_on)


@mutation("new changes are sent to a watcher that still reads earlier ones", "watches")
def sent_too_early(patches: Patches) -> None:
    def pass_on(self: Watch, first: int, last: int, encoded: Any) -> None:
        if self._wakeup is None:
            self._wakeup = trio.Event()
        original(self, first, last, encoded)

    original = patches.set(Watch, "pass_on", pass_on)


@mutation("only the last change of a revision is passed on", "watches")
def half_a_revision(patches: Patches) -> None:
    def pass_on(self: Watches, found: Followed) -> None:
        last = {event.revision: event for event in found.events}
        original(self, Followed(tuple(last.values()), found.last))

    original = patches.set(Watches, "_deliver", pass_on)


@mutation("the changes of one revision are split at the limit of an answer", "watches")
def revision_is_split(patches: Patches) -> None:
    def following(cursor: Cursor, wanted: Following, applied_index: int) -> Followed | Trimmed:
        found = original(cursor, wanted, applied_index)
        most = history.MAX_FOLLOWED
        if isinstance(found, Followed) and len(found.events) > most:
            return Followed(found.events[:most], found.events[most - 1].revision)
        return found  # type: ignore[no-any-return]

    original = patches.set(history, "following", following)


@mutation("of several keys that have changed, only one is looked at", "watches")
def one_key_is_seen(patches: Patches) -> None:
    def who_watch(self: WatchIndex, keys: Iterable[bytes]) -> Any:
        return {each: (end - 1, end) for each, (_, end) in original(self, keys).items()}

    original = patches.set(WatchIndex, "_matching", who_watch)


@mutation("a watcher that is resumed begins one revision too late", "watches")
def resumed_too_late(patches: Patches) -> None:
    def watch(self: Watches, key: bytes, *, after: int, **options: Any) -> Watch:
        return original(self, key, after=after + 1, **options)  # type: ignore[no-any-return]

    original = patches.set(Watches, "watch", watch)


@mutation(
    "a watcher that is woken at the very end of its wait does not read",
    story=stories_store.change_at_the_end_of_a_wait,
)
def watcher_woken_too_late(patches: Patches) -> None:
    async def has_news(self: Watch) -> bool:
        self._wakeup = trio.Event()
        with trio.move_on_after(watches.PROGRESS_INTERVAL) as wait:
            await self._wakeup.wait()
        self._wakeup = None
        return not wait.cancelled_caught

    patches.set(Watch, "_wait_for_change", has_news)


@mutation(
    "the task that reads for all watchers ends the node if a read fails",
    story=stories_store.changes_cannot_be_read,
)
def watchers_end_the_node(patches: Patches) -> None:
    patches.set(watches, "CallFailed", ())
