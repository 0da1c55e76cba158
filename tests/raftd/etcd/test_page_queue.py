"""Streamed responses keep succeeding under overload, and none of them starves."""

from random import Random

import pytest
import trio

from raftd.etcd.page_queue import PAGES_PER_TURN, PageQueue
from raftd.scheduler.turns import Owner

PAGE_S, PAGES, CAPACITY = 0.01, 20, 5


async def respond(queue, host, pages=PAGES):
    with queue.response(Owner("", host), trio.current_time()) as ticket:
        for _ in range(pages):
            async with queue.page(ticket):
                await trio.sleep(PAGE_S)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 4))]
)
async def test_overload_keeps_the_rate_and_serves_a_patient_client(autojump_clock, seed):
    queue, dice, successes = PageQueue(), Random(seed), []
    hosts, timeout = (1, 50)[seed % 2], dice.uniform(1.5, 4)

    async def call():
        with trio.move_on_after(timeout):
            await respond(queue, dice.randrange(hosts))
            successes.append(trio.current_time())

    async def patient():
        await trio.sleep(10)
        with trio.fail_after(15):
            await respond(queue, 0)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(patient)
        while trio.current_time() < 30:
            nursery.start_soon(call)
            await trio.sleep(dice.expovariate(4 * CAPACITY))
    assert sum(10 < each < 30 for each in successes) > 0.9 * CAPACITY * 20
    assert not (queue._waiting or queue._started or queue._current)


@pytest.mark.parametrize(("count", "pages"), [(100, PAGES), (3, 100 * PAGES_PER_TURN)])
async def test_many_or_huge_responses_do_not_block_another_client(autojump_clock, count, pages):
    queue = PageQueue()
    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(respond, queue, 0, pages)
        await trio.sleep(PAGE_S)
        await respond(queue, 1)
        assert trio.current_time() < 5 * min(pages, PAGES_PER_TURN) * PAGE_S
        nursery.cancel_scope.cancel()
