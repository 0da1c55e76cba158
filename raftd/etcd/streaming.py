"""Streams a response that is too large for memory. `Deferred` is a part that is read on demand.

The store returns a `Listing` instead of the items, which fixes their versions and their order. Each
page of items is read, encoded and sent only when the client has room for it. No transaction of
SQLite stays open in between, so a slow client holds only its listing and about two pages.
page_queue.py decides which response is next.

gRPC puts the length before a message, so the store first measures all pages for it.
A response that cannot be completed ends with an error, and never looks like a shorter list.

Returning fewer keys than requested is no alternative, because some clients would assume that they
had reached the end of the range.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Any

import trio

from raftd import errors
from raftd.etcd import status
from raftd.etcd.call import OUT_OF_MEMORY, Call
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.http.output import Pieces
from raftd.state_machine.kv.queries import Found, Item, Listing, Measured

log = logging.getLogger("raftd.etcd")

_RETRIES, _RETRY_INTERVAL = 120, 0.5
"""A page is tried again for a minute if the node is busy or short of memory. Clients that do not
read are disconnected after half that time, which frees their memory."""
_PAGE_KEYS = 1000
_CALLS_OF_PAGE = 128
"""The scheduling cost of encoding one page, measured in quick calls."""
_CLOSING_BYTES = 2
"""The bytes that `Call.join` may remove from the end of a page: "]}" in JSON."""
_OVERLOADED = GrpcStatus(
    Grpc.UNAVAILABLE, "raftd: the node is too busy to finish this response; try again later"
)
_TRIMMED = GrpcStatus(
    Grpc.UNAVAILABLE,
    "raftd: keys in this response have changed, and their old versions were trimmed from the"
    " history before they were sent; try again, or increase history_bytes",
)


class Deferred:
    """An encoded message that is produced later: the fields of `head`, and the items that `found`
    lists. `encode` returns a message with only some items.

    It takes the place of bytes in `Pieces`. Until it is sent, only its length may be used."""

    def __init__(
        self, call: Call, head: bytes, found: Found, encode: Callable[[Sequence[Item]], bytes]
    ) -> None:
        assert found.listing is not None
        self._call = call
        self._head = head
        self._found = found
        self._encode = encode
        self._count = len(found.listing.events)
        self._size = len(head)
        """The encoded length. It includes the items only if `measure` had to count them."""
        self._closing = b""
        """The withheld end of the previous page, which is joined with the next page."""

    def __len__(self) -> int:
        return self._size

    async def measure(self) -> None:
        """Find the length, if the protocol needs it."""
        if self._call.MAX_RESPONSE_BYTES is not None:
            await self._each_page(self._add_size, size_only=True)

    async def send(self) -> None:
        try:
            await self._each_page(self._send_page, size_only=False)
        except Failure as error:
            # In the middle of a message, most clients report only that it ends too early.
            reason = error.status.text.removeprefix("raftd: ")
            log.warning("aborted a large response to %s: %s", self._call.caller.client, reason)
            raise

    def _add_size(self, page: Measured, _start: int) -> bool:
        self._size += page.size
        _check_size(self._call, self._size)
        return True

    def _send_page(self, page: Found, start: int) -> bool:
        """Send the page that begins at item `start`. Return False if there is no memory for it."""
        call = self._call
        encoded = self._encode(page.items)
        if start:
            *pieces, last = call.join([[self._closing], [encoded]])
        else:
            pieces = []
            last = call.merge(self._head, encoded)
        end = len(last)
        has_more_pages = start + page.count < self._count
        if has_more_pages:
            end -= _CLOSING_BYTES
        if not call.exchange.send(*pieces, memoryview(last)[:end]):
            return False
        self._closing = bytes(last[end:])
        return True

    async def _each_page(self, take: Callable[[Any, int], bool], *, size_only: bool) -> None:
        """Call `take` with each page and its start position.

        `take` returns False if it is out of memory. The page is then dropped and read again later,
        because no budget would account for it in the meantime."""
        call = self._call
        start = 0
        max_keys = _PAGE_KEYS
        retries = 0
        while start < self._count:
            await call.room()
            async with call.port.pages.page(call.ticket):
                if not call.exchange.has_room:
                    continue  # other responses have used it up
                page = await self._read(slice(start, start + max_keys), size_only)
                taken = 0
                if page is not None and take(page, start):
                    taken = page.count
            del page  # free it before the next wait
            if taken:
                start += taken
                max_keys = min(2 * taken, _PAGE_KEYS)
                retries = 0
            elif retries < _RETRIES:
                retries += 1
                await trio.sleep(_RETRY_INTERVAL)
            else:
                raise Failure(_OVERLOADED)

    async def _read(self, positions: slice, size_only: bool) -> Found | Measured | None:
        """Read or measure one page. Return None if the node is busy."""
        call = self._call
        await call.turn(_CALLS_OF_PAGE)
        try:
            return await call.api.intervals.read_listed(
                self._found,
                positions,
                size_only=size_only,
                caller=call.caller,
                timeout=call.timeout,
            )
        except errors.Busy:
            return None
        except errors.Trimmed:
            raise Failure(_TRIMMED) from None


def hold(call: Call, listings: list[Listing]) -> None:
    """Count the listings against the port's budget until the call ends. Raises Failure."""
    if not call.exchange.hold(sum(each.events.itemsize * len(each.events) for each in listings)):
        raise Failure(OUT_OF_MEMORY)


def _check_size(call: Call, size: int) -> None:
    """Raise Failure if `size` exceeds the protocol's limit for a response."""
    most = call.MAX_RESPONSE_BYTES
    if most is not None and size > most:
        text = f"raftd: the response would exceed {most} bytes"
        raise Failure(
            GrpcStatus(Grpc.RESOURCE_EXHAUSTED, f"{text}: set a limit, and read in pages")
        )


async def send(call: Call, pieces: Pieces) -> None:
    """Send the call's only response. Pieces other than `Deferred` must be small."""
    size = sum(map(len, pieces))
    _check_size(call, size)
    call.begin_response(size)
    for piece in pieces:
        if isinstance(piece, Deferred):
            await piece.send()
        elif not call.exchange.send(piece):
            raise Failure(OUT_OF_MEMORY)
    call.end(status.OK)
