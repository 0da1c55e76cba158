"""What only the asynchronous client has: tasks that run at the same time and can be cancelled."""

from __future__ import annotations

import threading
from collections.abc import Callable, Coroutine
from typing import Any

import anyio
import anyio.to_thread
import pytest

from raftd.client import AsyncClient, AsyncSession, SessionLost, aio_network, leases
from tests.raftd.client.answers import change, event, item
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon, Stream

pytestmark = pytest.mark.parametrize("backend", ["asyncio", "trio"])
WRITTEN = {"revision": 7, "existed": False}


def run(backend: str, main: Callable[[], Coroutine[Any, Any, None]]) -> None:
    anyio.run(main, backend=backend)


def test_a_cancelled_call_does_not_confuse_the_next_one(backend: str, daemon: FakeDaemon) -> None:
    asked = threading.Event()

    def never(_: object) -> object:
        asked.set()
        return SILENCE

    daemon.answers.update(Get=never, Put=WRITTEN)

    async def main() -> None:
        async with AsyncClient(daemon.path) as client:
            await client.put("k", "v")
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(client.get, "k")
                await anyio.to_thread.run_sync(asked.wait)
                tasks.cancel_scope.cancel()
            assert (await client.put("k", "v")).revision == 7

    run(backend, main)
    assert len(daemon._connections) == 2


def test_a_canceled_watch_resumes_after_its_last_change(backend: str, daemon: FakeDaemon) -> None:
    streams = iter([Stream([change(n, event(n, "k"))]) for n in (11, 12)])
    daemon.answers["Watch"] = lambda _: next(streams)

    async def main() -> None:
        async with AsyncClient(daemon.path).watch("k", after=10) as changes:
            assert (await anext(changes)).revision == 11
            with anyio.move_on_after(0.05):
                await anext(changes)
            assert (await anext(changes)).revision == 12

    run(backend, main)
    assert [call["after"] for call in daemon.asked("Watch")] == [10, 11]


def test_work_is_cancelled_when_its_session_is_lost(backend: str, daemon: FakeDaemon) -> None:
    lost = threading.Event()
    until_ms = round((leases.boot_time() + 15) * 1000)
    held = {"lease": 8, "ttl_ms": 15_000, "until_ms": until_ms}
    error = Error("io.raftd.Leases.Lost", {"lease": 8, "reason": "it has ended"})
    daemon.answers.update(Session=Stream([held, lost, error]), Revoke={"existed": False})
    stopped = []

    async def work(session: AsyncSession) -> None:
        try:
            await session.check()  # beside the task that waits
            lost.set()
            await anyio.sleep_forever()
        finally:
            stopped.append(session.id)

    async def main() -> None:
        async with (
            AsyncClient(daemon.path) as client,
            await client.session() as session,
            anyio.create_task_group() as tasks,
        ):
            tasks.start_soon(work, session)
            tasks.start_soon(session.wait)

    with pytest.raises(ExceptionGroup) as caught:
        run(backend, main)
    assert caught.group_contains(SessionLost, match="it has ended")
    assert stopped == [8]


def test_a_lease_is_revoked_also_if_its_task_is_cancelled(backend: str, daemon: FakeDaemon) -> None:
    held = {"lease": 8, "ttl_ms": 30_000, "until_ms": 10**12}
    daemon.answers.update(Grant=held, Revoke={"existed": True})

    async def main() -> None:
        client = AsyncClient(daemon.path)
        with anyio.CancelScope() as scope:
            async with client, await client.lease(30):
                scope.cancel()
                await anyio.sleep_forever()

    run(backend, main)
    assert len(daemon.asked("Revoke")) == 1


def test_more_tasks_than_connections(
    backend: str, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aio_network, "MAX_CALLS", 4)
    daemon.answers["Get"] = {"item": item("k", "v")}
    found = []

    async def main() -> None:
        client = AsyncClient(daemon.path)

        async def read() -> None:
            found.append(await client.get("k"))

        async with client, anyio.create_task_group() as tasks:
            for _ in range(50):
                tasks.start_soon(read)

    run(backend, main)
    assert len(found) == 50
    assert len(daemon._connections) <= 4
