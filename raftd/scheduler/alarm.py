"""`Alarm`: a sleep whose end can be moved without waking the sleeping task."""

from __future__ import annotations

from collections.abc import Callable

import trio


class Alarm:
    """Lets a task sleep until `time()`. Call `set` whenever that time has changed."""

    def __init__(self, time: Callable[[], float]) -> None:
        self._time = time
        self._scope: trio.CancelScope | None = None

    def set(self) -> None:
        if self._scope is not None:
            self._scope.deadline = self._time()

    async def wait(self) -> None:
        with trio.CancelScope(deadline=self._time()) as self._scope:
            await trio.sleep_forever()
        self._scope = None
