"""Runs the calls of one connection whose handlers are coroutines, each in its own task.

A call with "more" is a stream: its handler sends replies until it returns or the client is gone.
Such a handler can run for a long time without yielding, for example to read a page of the log. It
therefore waits for its turn before it starts, and a stream also waits after each reply. A session
waits only before it starts: its holder must learn of each renewal, however many clients are queued.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import trio

from raftd.api.base.poller import Poller
from raftd.api.metrics.requests import OK
from raftd.scheduler.turns import Owner
from raftd.varlink import message
from raftd.varlink.handlers.call import Call, Reply
from raftd.varlink.handlers.dispatch import Method
from raftd.varlink.replies import Replies, ReplySlot

_BYTES_OF_CALL = 512
"""Sending this many bytes of a reply has the scheduling cost of one call."""


class Tasks:
    """The handler tasks of one connection.

    `spawn` starts a task, and `on_end` is called when a handler has finished, before its reply is
    sent. `has_left` returns whether the client has hung up."""

    def __init__(
        self,
        caller: Call,
        replies: Replies,
        *,
        spawn: Callable[..., Any],
        poller: Poller,
        owner: Owner,
        on_end: Callable[[ReplySlot], object],
        has_left: Callable[[], bool],
    ) -> None:
        self._caller = caller
        self._replies = replies
        self._spawn = spawn
        self._turn = partial(poller.turn, owner)
        self._paced = partial(poller.paced, owner)
        self._on_end = on_end
        self._has_left = has_left
        self._had_left: bool | None = None
        """Whether the client had hung up when its streams were ended."""
        self._streams: set[trio.CancelScope] = set()

    @property
    def has_streams(self) -> bool:
        return bool(self._streams)

    def begin(
        self, slot: ReplySlot, method: Method, arguments: tuple[Any, ...], *, stream: bool
    ) -> None:
        if stream and not slot.oneway:
            scope = trio.CancelScope()
            self._streams.add(scope)
            self._spawn(self._stream, slot, method, arguments, scope)
        else:
            self._spawn(self._answer, slot, method, arguments, self._caller)

    def end_streams(self) -> None:
        """Cancel all streams, and first record whether the client had already hung up.

        A client that hangs up only because its stream ended may still rely on its last reply."""
        if self._streams and self._had_left is None:
            self._had_left = self._has_left()
        for scope in self._streams:
            scope.cancel()

    def close(self) -> None:
        """Drop the references to the connection. Call this after all tasks have ended."""
        self._spawn = self._on_end = bool  # they refer to the connection

    def _client_has_left(self) -> bool:
        return self._has_left() if self._had_left is None else self._had_left

    async def _answer(
        self, slot: ReplySlot, method: Method, arguments: tuple[Any, ...], caller: Call
    ) -> None:
        try:
            await self._turn()
            work = _encoded(method.handler(caller, *arguments))
            data = await (work if method.is_session else self._paced(work))
            method.results[OK] += 1
        except Exception as error:
            data = message.encode_error(method.failure(error))
        finally:
            self._on_end(slot)
        self._replies.fill(slot, data)

    async def _stream(
        self, slot: ReplySlot, method: Method, arguments: tuple[Any, ...], scope: trio.CancelScope
    ) -> None:
        caller = Call(
            self._caller.caller,
            partial(self._send_part, slot, method),
            lambda parts: self._replies.send_part_now(slot, b"".join(parts)),
            self._client_has_left,
        )
        try:
            with scope:
                await self._answer(slot, method, arguments, caller)
        finally:
            self._streams.discard(scope)
        if scope.cancelled_caught:
            self._replies.abort()  # its slot stays empty, so no later reply can be sent

    async def _send_part(
        self,
        slot: ReplySlot,
        method: Method,
        reply: Reply | bytes,
        *,
        timeout: float | None = None,
        files: Sequence[int] = (),
    ) -> None:
        part = reply if isinstance(reply, bytes) else message.encode_part(reply)
        await self._replies.send_part(slot, part, timeout, files)
        if not method.is_session:  # pay for the next part, which probably takes as long
            await self._turn(1 + len(part) // _BYTES_OF_CALL)


async def _encoded(reply: Awaitable[Reply]) -> bytes:
    return message.encode({"parameters": await reply})
