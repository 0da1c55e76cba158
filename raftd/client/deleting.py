"""`delete`: removes a key or a prefix, in batches if one transaction cannot change that many keys.

`Steps` builds the calls for a prefix, like `paging.Keys`.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from raftd.client import calls, lock_keys
from raftd.client.pool import Pool
from raftd.client.values import Compare, Delete, Deleted, Outcome, Text, Txn
from raftd.errors import CallFailed, Code, OutcomeUnknown

BATCH_SIZE = 1000


class Steps:
    """Deletes the keys that begin with `prefix`: all at once, or else `size` at a time.

    Unless the deletion is forced, a call or `take` raises Refused before a lock is broken.
    `deleted` counts the keys."""

    def __init__(self, prefix: Text, size: int, *, force: bool) -> None:
        self._prefix = prefix
        self._size = size
        self._force = force
        self._lock = calls.as_bytes(prefix).removesuffix(b"/")
        self._is_batched = False
        self._calls: deque[calls.Call[Any]] = deque()
        self.deleted = 0
        self.revision = 0
        self._plan()

    def next_call(self) -> calls.Call[Outcome | None] | None:
        return self._calls.popleft() if self._calls else None

    def take(self, outcome: Outcome | None) -> None:
        """Process the result of a call. A check has none."""
        if outcome is None:
            return
        if not outcome.succeeded:
            raise lock_keys.refusal(self._lock)
        count = sum(result.deleted for result in outcome.results)
        self.deleted += count
        self.revision = outcome.revision
        if self._is_batched and count >= self._size:
            self._plan()

    def switch_to_batches(self, error: BaseException | None) -> bool:
        """Continue in batches if `error` says that the deletion has too many keys, and return
        whether the steps continue."""
        is_too_large = isinstance(error, CallFailed) and error.code == Code.TOO_MANY_KEYS
        if self._is_batched or not is_too_large:
            return False
        self._is_batched = True
        self._plan()
        return True

    def stopped_by(self, error: Exception) -> str:
        """Return the error message for a batch that failed after earlier batches deleted keys."""
        done = f"{self.deleted} keys were deleted, and more may remain"
        return f"{done}; the next batch failed: {error}"

    def _plan(self) -> None:
        """Queue the next deletion and its checks."""
        deletion = Delete(self._prefix, prefix=True, limit=self._size if self._is_batched else None)
        self._calls = deque([] if self._force else lock_keys.checks([deletion]))
        compare = []
        if self._lock and not (self._force or self._is_batched):
            # This protects the lock that shares the prefix's name even if it is acquired just now.
            compare.append(Compare(self._lock, held=0))
        self._calls.append(calls.txn(Txn(compare, [deletion])))


async def delete(pool: Pool, key: Text, prefix: bool, timeout: float | None) -> Deleted:
    """Delete a key or a prefix. Raises Refused if that would break a lock."""
    if prefix:
        return await _delete_all(pool, Steps(key, BATCH_SIZE, force=False), timeout)
    await lock_keys.check(pool, [Delete(key)], timeout)
    return await pool.do(calls.delete(key, prefix=False), timeout)


async def force(pool: Pool, key: Text, prefix: bool, timeout: float | None) -> Deleted:
    """Delete a key or a prefix, including the keys of locks."""
    if prefix:
        return await _delete_all(pool, Steps(key, BATCH_SIZE, force=True), timeout)
    return await pool.do(calls.delete(key, prefix=False), timeout)


async def _delete_all(pool: Pool, steps: Steps, timeout: float | None) -> Deleted:
    while (call := steps.next_call()) is not None:
        try:
            steps.take(await pool.do(call, timeout))
        except CallFailed as error:
            if steps.deleted:
                raise OutcomeUnknown(steps.stopped_by(error)) from error
            if not steps.switch_to_batches(error):
                raise
    return Deleted(steps.revision, steps.deleted)
