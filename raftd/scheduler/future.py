"""`Future`: a result that arrives later. Await it, or register a callback."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, Generic, Protocol, TypeVar

import trio

from raftd.errors import CallFailed

T = TypeVar("T")


class Recipient(Protocol):
    """The client that a response is for. Large responses are built only when it has room."""

    @property
    def is_gone(self) -> bool:
        """Whether the client has disconnected."""
        ...

    @property
    def has_room(self) -> bool:
        """Whether the response can be sent now. False if the client has disconnected."""
        ...

    def when_room(self, resume: Callable[[], None]) -> None:
        """Call `resume` once, when there may be room, or the client is gone."""
        ...


class Future(Generic[T]):
    """A future result or error. Only the first `set` or `fail` has an effect.

    Thousands of calls wait at a time, so a callback needs neither a task nor an event.
    """

    __slots__ = ("_callback", "_error", "_event", "_value", "abandoned", "is_done", "recipient")

    def __init__(self) -> None:
        self._event: trio.Event | None = None
        self._callback: Callable[[Future[T]], None] | None = None
        self._value: T | None = None
        self._error: Exception | None = None
        self.is_done = False
        self.abandoned = False
        """Whether a task that awaited this future was cancelled."""
        self.recipient: Recipient | None = None
        """The client that waits for the result, or None if there is always room for it."""

    @classmethod
    def done(cls, value: T) -> Future[T]:
        future = cls()
        future._value = value
        future.is_done = True
        return future

    @classmethod
    def failed(cls, error: Exception) -> Future[T]:
        future = cls()
        future._error = error
        future.is_done = True
        return future

    def set(self, value: T) -> None:
        if not self.is_done:
            self._value = value
            self._finish()

    def fail(self, error: Exception) -> None:
        if not self.is_done:
            if isinstance(error, CallFailed) and error.__traceback__ is not None:
                error = error.copy()  # see `result`
            self._error = error
            self._finish()

    @property
    def error(self) -> Exception | None:
        """The error, without raising it."""
        return self._error

    def result(self) -> T:
        """Return the value, or raise the error. The future must be done."""
        # If a frame in the error's traceback refers to this future, that reference cycle keeps all
        # of the caller's locals alive until the garbage collector runs. Calls fail by the thousand
        # on an overloaded node, so their stored error never gets a traceback.
        if self._error is not None:
            try:
                raise self._error.copy() if isinstance(self._error, CallFailed) else self._error
            finally:
                del self
        return self._value  # type: ignore[return-value]  # set when it was done

    def when_done(self, callback: Callable[[Future[T]], None]) -> None:
        """Call `callback` with this future when it is done. Only one callback may be pending."""
        if self.is_done:
            callback(self)
        else:
            assert self._callback is None, "the future already has a callback"
            self._callback = callback

    def discard_callback(self) -> None:
        """Remove the pending callback, if any. Tasks that await the future still get its result."""
        self._callback = None

    def follow(self, other: Future[T]) -> None:
        """Copy the result of `other`, which must be done."""
        if other._error is not None:
            self.fail(other._error)
        else:
            self.set(other.result())

    async def wait(self) -> T:
        """Wait until the future is done. Return its value, or raise its error."""
        if not self.is_done:
            if self._event is None:
                self._event = trio.Event()
            try:
                await self._event.wait()
            except trio.Cancelled:
                self.abandoned = True
                raise
        try:
            return self.result()
        finally:
            del self

    def __await__(self) -> Generator[Any, None, T]:
        return self.wait().__await__()

    def _finish(self) -> None:
        self.is_done = True
        if self._event is not None:
            self._event.set()
        callback, self._callback = self._callback, None
        self.recipient = None
        if callback is not None:
            callback(self)


class Work(Future[T]):
    """The result of a thread. A task that awaits it and is cancelled waits for the thread first."""

    __slots__ = ()

    async def wait(self) -> T:
        with trio.CancelScope(shield=True):
            await super().wait()
        return self.result()
