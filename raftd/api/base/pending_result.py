"""`PendingResult`: the pending result that a call on the cluster returns immediately."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, Generic, TypeVar

import msgspec

from raftd.scheduler.future import Future

T = TypeVar("T")


class PendingResult(msgspec.Struct, Generic[T], frozen=True, eq=False):
    """The pending result of a call. Awaiting it returns the value or raises the call's error.

    A server with thousands of calls uses `future` and `decode` instead, which need no task.
    `decode` converts the result of the future into the value, or raises CallFailed.
    """

    future: Future[Any]
    decode: Callable[[Any], T]

    def __await__(self) -> Generator[Any, None, T]:
        return self.decode((yield from self.future.__await__()))
