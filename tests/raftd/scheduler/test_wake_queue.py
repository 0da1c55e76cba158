from functools import partial

import trio.testing

from raftd.scheduler.wake_queue import BATCH_SIZE, WakeQueue


async def test_other_work_runs_between_batches(scheduler):
    wakeups = WakeQueue(scheduler)
    for _ in range(2):
        woken = []
        for number in range(1000):
            wakeups.add(partial(woken.append, number))
        scheduler.next(partial(woken.append, "heartbeat"))
        await trio.testing.wait_all_tasks_blocked()
        assert woken.pop(2 * BATCH_SIZE) == "heartbeat"
        assert woken == list(range(1000))
