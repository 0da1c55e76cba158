"""The scheduler: what runs in which order, and what its end does."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from functools import partial

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftd.scheduler.scheduler import CANCELLED_TIMERS, Scheduler


@pytest.mark.system
async def test_calls_from_another_thread_are_made_in_their_order(scheduler: Scheduler) -> None:
    made: list[int] = []
    done = trio.Event()

    def call() -> None:
        for number in range(1000):
            scheduler.next(partial(made.append, number))
        scheduler.next(done.set)

    thread = threading.Thread(target=call)
    thread.start()
    with trio.fail_after(20):
        await done.wait()
    thread.join()
    assert made == list(range(1000))


async def test_a_deferred_call_runs_after_all_events_of_its_turn(scheduler: Scheduler) -> None:
    made: list[str] = []
    done = trio.Event()

    def first() -> None:
        made.append("first")
        scheduler.soon(last)

    def last() -> None:
        made.append("last")
        scheduler.soon(done.set)

    scheduler.next(first)
    scheduler.next(lambda: made.append("second"))
    with trio.fail_after(20):
        await done.wait()
    assert made == ["first", "second", "last"]


async def test_a_deferred_call_runs_once_however_often_it_is_requested(
    scheduler: Scheduler,
) -> None:
    made: list[int] = []

    def call() -> None:
        made.append(1)

    for _ in range(3):
        scheduler.soon(call)
    assert not made
    await wait_all_tasks_blocked()
    assert made == [1]


@pytest.mark.system
async def test_a_call_that_repeats_itself_leaves_time_for_others(scheduler: Scheduler) -> None:
    calls = 0

    def again() -> None:
        nonlocal calls
        calls += 1
        if calls < 100_000:
            scheduler.next(again)

    again()
    with trio.fail_after(20):
        await trio.sleep(0.001)
    assert calls < 100_000
    calls = 100_000


async def test_timers_expire_in_the_order_of_their_times(
    autojump_clock: MockClock, scheduler: Scheduler
) -> None:
    made: list[tuple[str, float]] = []

    def note(what: str) -> None:
        made.append((what, trio.current_time() - start))

    start = trio.current_time()
    scheduler.at(start + 3, partial(note, "late"))
    scheduler.at(start + 1, partial(note, "early"))
    cancelled = scheduler.at(start + 2, partial(note, "never"))
    scheduler.at(start + 1, cancelled.cancel)
    scheduler.at(start - 1, partial(note, "past"))
    await trio.sleep(5)
    assert made == [("past", 0), ("early", 1), ("late", 3)]


@pytest.mark.parametrize(("other_turn", "expected"), [(0.5, 2), (1.5, 1.5), (2, 2), (2.5, 2)])
async def test_a_flexible_timer_expires_once_and_shares_a_turn_if_it_can(
    autojump_clock: MockClock, scheduler: Scheduler, other_turn: float, expected: float
) -> None:
    made: list[float] = []
    start = trio.current_time()
    scheduler.between(start + 1, start + 2, lambda: made.append(trio.current_time() - start))
    scheduler.between(start + 1, start + 2, partial(pytest.fail, "it was cancelled")).cancel()
    scheduler.at(start + other_turn, lambda: None)
    await trio.sleep(3)
    assert made == [expected]


async def test_one_timer_can_cancel_another_of_the_same_time(
    autojump_clock: MockClock, scheduler: Scheduler
) -> None:
    later = trio.current_time() + 1
    timers = [scheduler.at(later, lambda: timers[1].cancel())]  # noqa: PLW0108
    timers.append(scheduler.at(later, partial(pytest.fail, "it was cancelled")))
    await trio.sleep(2)


@pytest.mark.long
async def test_cancelled_timers_are_dropped(scheduler: Scheduler) -> None:
    """Each call has one, and most end long before it."""
    later = trio.current_time() + 1000
    for _ in range(20 * CANCELLED_TIMERS):
        scheduler.at(later, bool).cancel()
    assert len(scheduler._timers) <= CANCELLED_TIMERS + 1


async def test_a_socket_is_read_until_it_is_forgotten(scheduler: Scheduler) -> None:
    ours, theirs = socket.socketpair()
    received: list[bytes] = []
    with ours, theirs:
        scheduler.readable(ours, lambda: received.append(ours.recv(10)))
        theirs.send(b"a")
        await wait_all_tasks_blocked()
        theirs.send(b"b")
        await wait_all_tasks_blocked()
        scheduler.forget(ours)
        theirs.send(b"c")
        await wait_all_tasks_blocked()
    assert received == [b"a", b"b"]


@pytest.mark.system
async def test_a_task_that_is_cancelled_waits_for_its_thread(scheduler: Scheduler) -> None:
    """A write to the disk is never abandoned: what comes next would meet it."""
    go_on, made = threading.Event(), []

    def slow() -> str:
        assert go_on.wait(20)
        made.append(1)
        return "slow"

    async def wait() -> None:
        with trio.CancelScope() as scope:
            scope.cancel()
            assert await scheduler.in_thread(slow) == "slow"
        assert made == [1]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        go_on.set()


@pytest.mark.system
async def test_threads_do_not_wait_for_each_other(scheduler: Scheduler) -> None:
    barrier = threading.Barrier(3, timeout=20)
    promises = [scheduler.in_thread(barrier.wait) for _ in range(3)]
    assert sorted([await promise for promise in promises]) == [0, 1, 2]


@pytest.mark.system
async def test_an_error_in_a_thread_goes_to_the_caller(scheduler: Scheduler) -> None:
    with pytest.raises(ValueError, match="invalid literal"):
        await scheduler.in_thread(int, "x")


async def test_expected_failures_of_a_task_go_to_the_caller(scheduler: Scheduler) -> None:
    async def refuse() -> None:
        raise LookupError("no")

    with pytest.raises(LookupError, match="no"):
        await scheduler.in_task(refuse, failures=(LookupError,))


async def _fail_in_task(scheduler: Scheduler) -> None:
    async def work() -> None:
        raise OSError("broken")

    scheduler.in_task(work)


async def _fail(
    scheduler: Scheduler, ask: Callable[[Scheduler, Callable[[], None]], object]
) -> None:
    def broken() -> None:
        scheduler.next(partial(pytest.fail, "nothing is called after that"))
        scheduler.soon(partial(pytest.fail, "nor at the end of this turn"))
        raise OSError("broken")

    ask(scheduler, broken)


@pytest.mark.parametrize(
    "fail",
    [
        _fail_in_task,
        partial(_fail, ask=Scheduler.soon),
        partial(_fail, ask=Scheduler.next),
        partial(_fail, ask=lambda scheduler, call: scheduler.at(0, call)),
        partial(_fail, ask=lambda scheduler, _: scheduler.fail(OSError("broken"))),
    ],
)
async def test_an_unexpected_error_stops_the_node(fail: Callable[[Scheduler], object]) -> None:
    with pytest.RaisesGroup(pytest.RaisesExc(OSError, match="broken"), flatten_subgroups=True):
        async with Scheduler().open() as scheduler:
            await fail(scheduler)  # type: ignore[misc]
            await trio.sleep(20)


@pytest.mark.system
async def test_after_an_error_a_task_that_waits_for_a_thread_ends_with_it() -> None:
    """Else a node whose disk has failed would never exit."""
    go_on, made = threading.Event(), []
    with (
        trio.fail_after(20),
        pytest.RaisesGroup(pytest.RaisesExc(OSError, match="broken"), flatten_subgroups=True),
    ):
        async with Scheduler().open() as scheduler:

            async def wait() -> None:
                assert await scheduler.in_thread(go_on.wait, 20)
                made.append("first")
                with trio.CancelScope(shield=True):
                    await scheduler.in_thread(made.append, "second")

            def fail() -> None:
                scheduler.in_thread(bool).when_done(partial(pytest.fail, "nothing is called"))
                raise OSError("broken")

            def have_both_in_one_turn() -> None:
                scheduler.next(fail)
                go_on.set()
                while len(scheduler._next) < 3:
                    time.sleep(0.001)

            scheduler.in_task(wait)
            await wait_all_tasks_blocked()
            scheduler.soon(have_both_in_one_turn)
            await trio.sleep_forever()
    assert made == ["first", "second"]


@pytest.mark.system
async def test_threads_finish_their_work_before_the_end() -> None:
    made: list[int] = []
    async with Scheduler().open() as scheduler:
        scheduler.in_thread(made.append, 1)
    assert made == [1]


async def test_after_the_end_nothing_is_called() -> None:
    async with Scheduler().open() as scheduler:
        pass
    for ask in (scheduler.soon, scheduler.next):
        ask(partial(pytest.fail, "it is over"))
    assert not scheduler.in_task(trio.sleep, 0).is_done
    await wait_all_tasks_blocked()
