"""The argument and result types of handlers, and shared parameter checks.

A handler is a method with the Varlink method's name in snake_case and the same parameters in the
same order: `handler(call, *parameters)`. It returns the reply's parameters, or `Later`, or raises
`CallError`. Unless it is a coroutine, it must be quick. A parameter of type `bytes` is decoded from
base64, and bytes in a reply are encoded as base64.
"""

from __future__ import annotations

from binascii import a2b_base64
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Generic, Protocol, TypeVar

import msgspec

from raftd.api.base.access import Caller
from raftd.api.base.pending_result import PendingResult
from raftd.varlink.protocol import INVALID_PARAMETER, CallError

Reply = Mapping[str, object]
T = TypeVar("T")


class Later(msgspec.Struct, Generic[T], eq=False):
    """A deferred reply, which `to_reply` builds when the answer arrives. It uses no task, because
    thousands of calls may wait like this. `to_reply` may raise CallError."""

    answer: PendingResult[T]
    to_reply: Callable[[T], Reply]

    def reply(self, result: Any) -> Reply:
        """Return the reply for the result of `answer.future`. Raises CallFailed, CallError."""
        return self.to_reply(self.answer.decode(result))


Handler = Callable[..., Any]
"""A handler returns `Reply`, `Later` or an awaitable of `Reply`."""


class Send(Protocol):
    """Sends one reply of a stream, and waits until the client has room for it."""

    async def __call__(
        self, reply: Reply | bytes, *, timeout: float | None = None, files: Sequence[int] = ()
    ) -> None:
        """Send `reply`, which is already encoded if it is bytes, with the descriptors `files`.

        A client that reads nothing for `timeout` seconds is disconnected. None selects the default
        timeout."""
        ...


class Call(msgspec.Struct, frozen=True):
    """The context of a call: who is calling, and how to stream replies.

    `send` is None unless the call has "more". `send_now` sends encoded replies without waiting, or
    returns False if other replies must go first. `has_left` returns whether the client has hung
    up."""

    caller: Caller
    send: Send | None = None
    send_now: Callable[[list[bytes]], bool] | None = None
    has_left: Callable[[], bool] = bool


def invalid(parameter: str) -> CallError:
    return CallError(INVALID_PARAMETER, {"parameter": parameter})


def from_base64(parameter: str, text: str) -> bytes:
    """Decode base64 as in RFC 4648, with padding. Raises CallError for any other text."""
    try:
        return a2b_base64(text, strict_mode=True)
    except ValueError:
        raise invalid(parameter) from None
