"""`PortInterface`: what a call may use of its `Port`.

The port imports every handler, so the handlers depend on this protocol instead. Its type parameter
is `Call`, which this module cannot import for the same reason.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol, TypeVar

import trio

from raftd.api.api import Api
from raftd.api.auth.logins import Login
from raftd.etcd.admission import Admission
from raftd.etcd.attempts import LoginLimiter, LoginSource
from raftd.etcd.messages import Message
from raftd.etcd.page_queue import PageQueue
from raftd.http.connection import Connection
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.wake_queue import WakeQueue

Call_contra = TypeVar("Call_contra", contravariant=True)


class _Gate(Protocol[Call_contra]):
    def enter(self, call: Call_contra) -> None: ...


class _Callers(Protocol[Call_contra]):
    def recognize(self, connection: Connection, login: Login) -> None: ...
    async def requester_of(self, call: Call_contra) -> LoginSource: ...


class _FastPath(Protocol[Call_contra]):
    def get(self, call: Call_contra, request: Message) -> bool: ...
    def put(self, call: Call_contra, request: Message) -> bool: ...
    def txn(self, call: Call_contra, request: Message) -> bool: ...


class PortInterface(Protocol[Call_contra]):
    scheduler: Scheduler
    api: Api
    timeout: float
    wakeups: WakeQueue
    encoding: trio.Lock
    pages: PageQueue
    is_stopping: bool
    version: str
    admission: Admission
    attempts: LoginLimiter

    @property
    def gate(self) -> _Gate[Call_contra]: ...
    @property
    def callers(self) -> _Callers[Call_contra]: ...
    @property
    def fast_path(self) -> _FastPath[Call_contra]: ...

    def header(self, revision: int | None = None) -> Message: ...
    def encoded_header(self, encode: Callable[[Message], bytes], revision: int) -> bytes: ...
    def long_lived(self, call: Call_contra) -> AbstractContextManager[None]: ...
