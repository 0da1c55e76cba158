"""Reads the keys that begin with a prefix, or their history, page by page. Trims the history."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.client.calls import Call, as_bytes
from raftd.client.history import HistoryPager
from raftd.client.paging import Keys
from raftd.client.protocol import KV
from raftd.client.values import Event, Item, Text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.call_errors import as_failure
from raftd.ha.cluster.connection import NodeConnection


def item_pages(
    connection: NodeConnection,
    prefix: Text,
    *,
    limit: int | None = None,
    revision: int | None = None,
    stale: bool = False,
) -> Iterator[tuple[Item, ...]]:
    """Yield the keys under `prefix` page by page, so that a large range needs little memory.

    All pages are read at the same revision, and none is empty. Raises Failure."""
    pager = Keys(prefix, limit=limit, revision=revision, stale=stale)
    while (call := pager.next_call()) is not None:
        with as_failure():
            page = pager.take(connection.do(call))
        if page:
            yield page


def items(connection: NodeConnection, prefix: Text, *, stale: bool = False) -> list[Item]:
    """Return all keys under `prefix`, in byte order. Raises Failure."""
    return [item for page in item_pages(connection, prefix, stale=stale) for item in page]


def event_pages(
    connection: NodeConnection,
    key: Text,
    *,
    prefix: bool = False,
    limit: int | None = None,
    stale: bool = False,
    complete: bool = False,
) -> Iterator[tuple[Event, ...]]:
    """Yield the changes of a key or a prefix page by page, newest first. Raises Failure.

    With `complete`, it is a failure if a trim may have removed changes before they were read."""
    pager = HistoryPager(key, prefix=prefix, before=None, limit=limit, stale=stale)
    first_trimmed = None
    while (call := pager.next_call()) is not None:
        with as_failure():
            page = connection.do(call)
            events = pager.take(page)
        if events:
            yield events
        if first_trimmed is None:
            first_trimmed = page.trimmed
        has_reached_trim = not page.more or events[-1].revision <= page.trimmed
        if complete and page.trimmed > first_trimmed and has_reached_trim:
            raise Failure(
                f"the history up to revision {page.trimmed} was trimmed while it was being read, so"
                " this list may lack changes up to that revision",
                ExitCode.NOT_FOUND,
            )


def trim(revision: int, step_timeout_ms: int) -> Call[None]:
    """Build the call that erases the history up to `revision`, in any number of steps."""
    parameters = {"revision": revision, "timeout_ms": step_timeout_ms}
    return Call(f"{KV}.Trim", parameters, lambda _: None, changes=True, adds_timeout=False)


def below(connection: NodeConnection, prefix: str, *, stale: bool = False) -> dict[str, str]:
    """Return the keys under `prefix`, without the prefix, and their values. Raises Failure."""
    found = items(connection, prefix, stale=stale)
    return {_text(item.key).removeprefix(prefix): _text(item.value) for item in found}


def revisions(connection: NodeConnection, prefix: str) -> dict[str, int]:
    """Return the full keys under `prefix`, each with the revision of its last change, which a
    transaction can compare. Raises Failure."""
    return {_text(item.key): item.modified for item in items(connection, prefix)}


def _text(data: Text) -> str:
    return as_bytes(data).decode(errors="replace")
