"""`delete`: removes a key or a prefix, in batches if one transaction cannot change that many keys.

`Steps` builds the call for each batch, like `paging.Keys`.
"""

from __future__ import annotations

from raftd.client import calls
from raftd.client.pool import Pool
from raftd.client.values import Delete, Deleted, Outcome, Text, Txn
from raftd.errors import CallFailed, Code, OutcomeUnknown, Refused

BATCH_SIZE = 1000


class Steps:
    """Deletes the keys that begin with `prefix`, `size` at a time. `deleted` counts them."""

    def __init__(self, prefix: Text, size: int) -> None:
        self._call = calls.txn(Txn((), [Delete(prefix, prefix=True, limit=size)]))
        self._size = size
        self._more = True
        self.deleted = 0
        self.revision = 0

    def next_call(self) -> calls.Call[Outcome] | None:
        return self._call if self._more else None

    def take(self, outcome: Outcome) -> None:
        count = sum(result.deleted for result in outcome.results)
        self.deleted += count
        self.revision = outcome.revision
        self._more = count >= self._size

    def stopped_by(self, error: Exception) -> str:
        """Return the error message for a batch that failed after earlier batches deleted keys."""
        done = f"{self.deleted} keys were deleted, and more may remain"
        return f"{done}; the next batch failed: {error}"


async def delete(pool: Pool, key: Text, prefix: bool, timeout: float | None) -> Deleted:
    try:
        return await pool.do(calls.delete(key, prefix=prefix), timeout)
    except Refused as error:
        # Earlier releases send no code. If the cause was something else, the first batch fails too.
        if not prefix or error.code not in {Code.TOO_MANY_KEYS, Code.REFUSED}:
            raise
    steps = Steps(key, BATCH_SIZE)
    while (call := steps.next_call()) is not None:
        try:
            steps.take(await pool.do(call, timeout))
        except CallFailed as error:
            if not steps.deleted:
                raise
            raise OutcomeUnknown(steps.stopped_by(error)) from error
    return Deleted(steps.revision, steps.deleted)
