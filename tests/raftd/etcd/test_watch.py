"""Watches that share a stream: ids, progress, fragments, and a client that reads late."""

import json

import pytest
import trio

from raftd.etcd.json_form import from_json
from tests.raftd.etcd.clients import b64
from tests.raftd.etcd.virtual import PROGRESS, create


async def test_ids_are_given_and_cancelled_as_in_etcd(autojump_clock, port):
    chosen, cancel = create(b"a", watch_id=1), {"cancel_request": {"watch_id": 0}}
    watch = await port.begin(
        "Watch", PROGRESS, chosen, create(b"a"), create(b"b"), chosen, cancel, cancel
    )
    await port.call("Put", key=b"a")
    assert [(each.watch_id, each.created, each.canceled) for each in watch.responses] == [
        *[(1, True, False), (0, True, False), (2, True, False)],
        *[(-1, True, True), (0, False, True), (1, False, False)],
    ]


async def test_progress_comes_at_once_and_notifications_later(autojump_clock, port):
    watch = await port.begin("Watch", create(b"a"), create(b"a", progress_notify=True))
    revision = (await port.call("Put", key=b"other")).header.revision
    watch.send(PROGRESS)
    await port.wait()
    assert (watch.responses[-1].watch_id, watch.responses[-1].header.revision) == (-1, revision)
    await port.call("Put", key=b"other")
    await port.wait(6)
    assert [(each.watch_id, each.header.revision > revision) for each in watch.responses[3:]] == [
        (1, True)
    ]


async def test_progress_comes_after_all_older_events_and_before_all_newer_ones(
    autojump_clock, port
):
    for _ in range(30):
        await port.host.put("old", "x" * 50_000)
    await port.wait()
    watch = await port.begin("Watch", create(b"new"), create(b"old", start_revision=1), PROGRESS)
    await port.call("Put", key=b"new")
    assert port.server.used < 400_000
    watch.read_on()
    await port.wait()
    assert [each.watch_id for each in watch.responses[2:]] == [1] * 30 + [-1, 0]


async def test_new_events_wait_for_progress_also_if_there_is_room(autojump_clock, port):
    async def slowly(*arguments):
        await trio.sleep(1)
        return await page(*arguments)

    await port.call("Put", key=b"old")
    page, port.port.api.watches.page = port.port.api.watches.page, slowly
    watch = await port.begin("Watch", create(b"new"), create(b"old", start_revision=1), PROGRESS)
    await port.call("Put", key=b"new")
    await port.wait(4)
    assert [each.watch_id for each in watch.responses[2:]] == [1, -1, 0]


async def test_a_watch_that_catches_up_gets_revisions_together(autojump_clock, port):
    for key in (b"a", b"b"):
        puts = [{"request_put": {"key": b"%s%d" % (key, n)}} for n in range(150)]
        last = (await port.call("Txn", success=puts)).header.revision
    request = create(b"a", range_end=b"z", start_revision=1)
    stream = port.streams.request("/v3/watch", json.dumps(request, default=b64).encode())
    _, response = (await port.begin("Watch", request)).responses
    assert (len(response.events), response.header.revision) == (300, last)
    line = port.streams.bodies[stream].splitlines()[1]
    assert from_json(type(response), json.loads(line)["result"]) == response


@pytest.mark.long
async def test_a_large_revision_comes_in_fragments_if_wanted(autojump_clock, port):
    for key in "abcd":
        await port.host.put(key, "x" * 600_000)
    await port.wait()
    wanted = [create(b"a", range_end=b"z", prev_kv=True, fragment=each) for each in (False, True)]
    watch = await port.begin("Watch", *wanted)
    watch.read_on()
    await port.call("DeleteRange", key=b"a", range_end=b"z")
    responses = sorted(watch.responses[2:], key=lambda each: each.watch_id)
    assert [(len(each.events), each.fragment) for each in responses] == [
        (4, False),
        (2, True),
        (2, False),
    ]
