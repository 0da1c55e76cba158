from functools import partial

import trio.testing

from raftd.scheduler.crowd import AT_ONCE, Crowd


async def test_other_work_comes_between_the_parts_of_a_crowd(scheduler):
    crowd = Crowd(scheduler)
    for _ in range(2):
        woken = []
        for number in range(1000):
            crowd.add(partial(woken.append, number))
        scheduler.next(partial(woken.append, "heartbeat"))
        await trio.testing.wait_all_tasks_blocked()
        assert woken.pop(2 * AT_ONCE) == "heartbeat"
        assert woken == list(range(1000))
