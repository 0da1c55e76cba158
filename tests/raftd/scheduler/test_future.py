"""A `Future` keeps nothing alive after its waiters are done with it."""

from __future__ import annotations

import contextlib
import gc
import weakref
from collections.abc import Awaitable, Callable, Iterator

import pytest

from raftd.errors import Code, Refused
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Done, release_tasks


class Large:
    """What somebody holds."""


class Failure(Exception):
    pass


@pytest.fixture
def no_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


async def ask_for_the_result() -> None:
    Future.failed(Failure()).result()


async def wait() -> None:
    await Future.failed(Failure())


@pytest.mark.usefixtures("no_collector")
@pytest.mark.parametrize("fail", [ask_for_the_result, wait])
async def test_a_failed_future_leaves_no_reference_cycle(
    fail: Callable[[], Awaitable[None]],
) -> None:
    references: list[weakref.ref[Large]] = []

    async def call() -> None:
        large = Large()
        references.append(weakref.ref(large))
        with contextlib.suppress(Failure):
            await fail()

    await call()
    assert [reference() for reference in references] == [None]


@pytest.mark.usefixtures("no_collector")
def test_a_finished_future_releases_its_callback() -> None:
    held = Large()
    reference = weakref.ref(held)
    promise: Future[int] = Future()

    def called(_: Future[int], held: Large = held) -> None:
        seen.append(held is not None)

    seen: list[bool] = []
    promise.when_done(called)
    promise.set(1)
    del held, called
    assert seen == [True]
    assert reference() is None
    assert promise.result() == 1


def test_a_failed_call_leaves_no_reference_cycle():
    def call():
        future = Future.failed(Refused("no", code=Code.UNAVAILABLE))
        try:
            future.result()
        except Refused as error:
            outer = Future()
            outer.fail(error)
            return str(error), error.code, weakref.ref(error)

    text, code, error = call()
    assert (text, code, error()) == ("no", Code.UNAVAILABLE, None)


def test_a_second_callback_is_rejected_and_the_first_is_kept() -> None:
    future: Future[int] = Future()
    first, second = [], []
    future.when_done(first.append)
    with pytest.raises(AssertionError, match="already has a callback"):
        future.when_done(second.append)
    future.set(1)
    assert (first, second) == ([future], [])
    future.when_done(second.append)  # a finished future stores no callback
    assert second == [future]


def test_release_tasks_delivers_the_result_without_the_callback() -> None:
    future: Future[int] = Future()
    called = []
    future.when_done(called.append)
    release_tasks([Done(future, int, ("7",))])
    assert (future.result(), called) == (7, [])
