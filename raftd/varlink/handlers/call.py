"""What handlers get and return, and checks of parameters that several handlers share.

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

from raftd.api.access import Caller
from raftd.api.answer import Answer
from raftd.varlink.protocol import INVALID_PARAMETER, CallError

Reply = Mapping[str, object]
T = TypeVar("T")


class Later(msgspec.Struct, Generic[T], eq=False):
    """A reply that `to_reply` makes when the answer arrives. It needs no task, because thousands of
    calls may wait like this. `to_reply` may raise CallError."""

    answer: Answer[T]
    to_reply: Callable[[T], Reply]

    def reply(self, result: Any) -> Reply:
        """Return the reply for the result of `answer.promise`. Raises CallFailed, CallError."""
        return self.to_reply(self.answer.decode(result))


Handler = Callable[..., Any]
"""It returns `Reply`, `Later` or an awaitable of `Reply`."""


class Send(Protocol):
    """Sends one of many replies, and waits until the client has room for it."""

    async def __call__(
        self, reply: Reply | bytes, *, patience: float | None = None, files: Sequence[int] = ()
    ) -> None:
        """A client that reads nothing for `patience` seconds is disconnected; None: the usual
        time. `files` are descriptors that it gets, too. Bytes are an encoded reply."""
        ...


class Call(msgspec.Struct, frozen=True):
    """Who calls, and how to answer.

    `send` is None unless the call has "more". `send_now` sends replies that are encoded already,
    without waiting, or returns False if others come first. `has_left` says whether the client has
    hung up."""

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
