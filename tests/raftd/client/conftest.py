"""`client`: the three kinds of clients, so that each test runs with all of them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from inspect import isawaitable
from pathlib import Path
from typing import Any, Self

import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal

from raftd.client import AsyncClient, AsyncLease, AsyncSession, Client, leases
from tests.raftd.client.leasing import clock
from tests.raftd.varlink.conftest import live_path, node
from tests.support import canned
from tests.support.fake_daemon import FakeDaemon

__all__ = ["clock", "live_path", "node"]

MakeClient = Callable[..., Client]


class Blocking:
    """An object with async methods, used from a thread that has no event loop."""

    def __init__(self, portal: BlockingPortal, inner: Any) -> None:
        self._portal = portal
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        if isinstance(getattr(type(self._inner), name, None), property):
            return getattr(self._inner, name)  # it never waits
        return partial(self._call, name)

    def _call(self, name: str, *arguments: Any, **options: Any) -> Any:
        found = getattr(self._inner, name)(*arguments, **options)
        if isawaitable(found):
            found = self._portal.call(_wait, found)
        has_methods = isinstance(found, AsyncIterator | AsyncLease | AsyncSession)
        return Blocking(self._portal, found) if has_methods else found

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        try:
            return self._call("__anext__")
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> Self:
        self._call("__aenter__")
        return self

    def __exit__(self, *error: object) -> None:
        self._call("__aexit__", *error)

    def close(self) -> None:
        self._call("aclose")


async def _wait(awaitable: Awaitable[Any]) -> Any:
    return await awaitable


@contextmanager
def making(kind: str) -> Iterator[MakeClient]:
    if kind == "sync":
        yield Client
        return
    with start_blocking_portal(kind) as portal:

        def make(*arguments: Any, **options: Any) -> Any:
            return Blocking(portal, AsyncClient(*arguments, **options))

        yield make


@pytest.fixture(autouse=True)
def _time_to_revoke(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client gives up silently after a second, and a busy machine can stall for longer."""
    monkeypatch.setattr(leases, "REVOKE_TIMEOUT_S", 20.0)


@pytest.fixture(params=["sync", "asyncio", "trio"])
def make_client(request: pytest.FixtureRequest) -> Iterator[MakeClient]:
    with making(request.param) as make:
        yield make


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[FakeDaemon]:
    with FakeDaemon(tmp_path / "raftd.sock", {"GetVersion": canned.version()}) as fake:
        yield fake


@pytest.fixture
def client(make_client: MakeClient, daemon: FakeDaemon) -> Iterator[Client]:
    with make_client(daemon.path) as client:
        yield client
