"""When the daemon collects garbage."""

from unittest.mock import Mock

import trio

from raftd.daemon import process


async def test_a_full_collection_waits_until_it_is_due_and_calls_are_few(
    autojump_clock, monkeypatch, nursery
):
    monkeypatch.setattr(process, "gc", collector := Mock())
    collector.get_count.return_value = 0, 0, process.FULL_COLLECTION_AFTER - 1
    nursery.start_soon(process.collect_when_quiet)
    await trio.sleep(65)
    collector.get_count.return_value = 0, 0, process.FULL_COLLECTION_AFTER
    async with trio.open_nursery() as calls:
        for _ in range(process.FEW_TASKS):
            calls.start_soon(trio.sleep, 60)
    collector.collect.assert_not_called()
    await trio.sleep(10)
    collector.collect.assert_called_once_with()
