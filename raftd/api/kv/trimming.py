"""`trim`: erases the history on request, for example to remove a deleted secret from backups.

The leader also trims by age and size (raftd.node.admin.trimming).
"""

from __future__ import annotations

from raftd.api.base.access import Action, Caller, check
from raftd.api.base.limits import within
from raftd.api.kv.store import Store, decode_answer
from raftd.errors import Code, Refused
from raftd.state_machine.kv.commands import Trim
from raftd.state_machine.kv.queries import Extent, Span

STEP_EVENTS = 4000
"""About this many events are erased by one command, for which all other writes wait."""
_STEP_BYTES = 4 << 20
_ANY_TIME_MS = 2**62


async def trim(store: Store, revision: int, *, caller: Caller, timeout: float) -> None:
    """Erase the versions that were replaced or deleted up to `revision`.

    `timeout` applies to each step. After CallFailed, a part of the history may be erased, and the
    call can be repeated."""
    check(caller, Action.ADMINISTER)
    within("revision", revision, 0)
    newest = (await store.range(b"raftd/", limit=1, caller=caller, timeout=timeout)).applied_index
    if revision > newest:
        message = f"revision {revision} does not exist yet: the newest is {newest}"
        raise Refused(message, code=Code.FUTURE_REVISION)

    trimmed = 0
    while trimmed < revision:
        span = Span(trimmed, STEP_EVENTS, _STEP_BYTES, _ANY_TIME_MS)
        extent: Extent = await store.read(
            span, decode_answer, stale=True, caller=caller, timeout=timeout
        )
        trimmed = min(extent.last, revision) if extent.count else revision
        await store.change(Trim(trimmed), caller=caller, timeout=timeout)
