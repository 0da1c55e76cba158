"""Reads the keys that begin with a prefix, or their history, page by page."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from raftd.client.history import HistoryPager
from raftd.client.paging import Keys
from raftd.client.values import Event, Item, Text
from raftd.ha.cluster import encoding
from raftd.ha.cluster.call_errors import checked_reply
from raftd.ha.cluster.session import Session

if TYPE_CHECKING:
    from raftd.ha.cluster import responses

_NO_OPTIONS: Mapping[str, Any] = MappingProxyType({})


def item_pages(
    session: Session,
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
        with checked_reply():
            page = pager.take(session.do(call))
        if page:
            yield page


def items(session: Session, prefix: Text, *, stale: bool = False) -> list[Item]:
    """Return all keys under `prefix`, in byte order. Raises Failure."""
    return [item for page in item_pages(session, prefix, stale=stale) for item in page]


def event_pages(
    session: Session,
    key: Text,
    *,
    prefix: bool = False,
    limit: int | None = None,
    stale: bool = False,
) -> Iterator[tuple[Event, ...]]:
    """Yield the changes of a key or a prefix page by page, newest first. Raises Failure."""
    pager = HistoryPager(key, prefix=prefix, before=None, limit=limit, stale=stale)
    while (call := pager.next_call()) is not None:
        with checked_reply():
            page = pager.take(session.do(call))
        if page:
            yield page


def below(
    session: Session, prefix: str, options: Mapping[str, Any] = _NO_OPTIONS, *, stale: bool = False
) -> dict[str, str]:
    """Return the keys under `prefix`, without the prefix, and their values. Raises Failure."""
    return {
        _text(item["key"]).removeprefix(prefix): _text(item["value"])
        for page in pages(session, prefix.encode(), options={"stale": stale, **options})
        for item in page
    }


def revisions(session: Session, prefix: str) -> dict[str, int]:
    """Return the full keys under `prefix`, each with the revision of its last change, which a
    transaction can compare. Raises Failure."""
    return {
        _text(item["key"]): item["modified"]
        for page in pages(session, prefix.encode())
        for item in page
    }


def _text(data: str) -> str:
    return encoding.from_wire(data).decode(errors="replace")


def pages(
    session: Session,
    prefix: bytes,
    limit: int | None = None,
    options: Mapping[str, Any] = _NO_OPTIONS,
) -> Iterator[list[responses.Item]]:
    """Yield the keys under `prefix` page by page, so that a large range needs little memory.

    All pages are read at the same revision. `options` may contain `stale` and `revision`."""
    keys = Keys(prefix, limit=limit, **options)
    while (call := keys.next_call()) is not None:
        reply = session.call(call.method, call.within(session.seconds))
        with checked_reply():  # raftd 0.1 reports no revision
            page = keys.take(call.answer({"revision": 0} | reply))
        if page:
            yield reply["items"]


def history_pages(
    session: Session, parameters: dict[str, Any], count: int
) -> Iterator[list[responses.Event]]:
    """Yield the newest `count` changes, one page at a time."""
    key = encoding.from_wire(parameters["key"])
    pager = HistoryPager(key, prefix=parameters["prefix"], before=None, limit=count)
    while (call := pager.next_call()) is not None:
        reply = session.call(call.method, parameters | call.within(session.seconds))
        with checked_reply():
            events = pager.take(call.answer(reply))
        if events:
            yield reply["events"][: len(events)]
