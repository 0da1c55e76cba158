"""`delete`: one call, or several for a prefix with more keys than a transaction can change."""

from __future__ import annotations

from raftd.client import calls
from raftd.client.pool import Pool
from raftd.client.values import Delete, Deleted, Text, Txn
from raftd.errors import CallFailed, Code, OutcomeUnknown, Refused

STEP = 1000


async def delete(pool: Pool, key: Text, prefix: bool, timeout: float | None) -> Deleted:
    try:
        return await pool.do(calls.delete(key, prefix=prefix), timeout)
    except Refused as error:
        # An earlier release gives no code. If it had another reason, it refuses a step too.
        if not prefix or error.code not in {Code.TOO_MANY_KEYS, Code.REFUSED}:
            raise
    step = calls.txn(Txn((), [Delete(key, prefix=True, limit=STEP)]))
    deleted = 0
    while True:
        try:
            outcome = await pool.do(step, timeout)
        except CallFailed as error:
            if not deleted:
                raise
            done = f"{deleted} keys were deleted, and more may be left"
            raise OutcomeUnknown(f"{done}; the next step failed: {error}") from error
        count = sum(result.deleted for result in outcome.results)
        deleted += count
        if count < STEP:
            return Deleted(outcome.revision, deleted)
