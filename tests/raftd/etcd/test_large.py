"""Large answers and large deletions."""

import json
from random import Random

import pytest

from raftd.etcd.json_form import from_json
from raftd.etcd.messages import pb
from raftd.state_machine.kv import commands, history, listings, packing, selecting
from tests.raftd.etcd.clients import BY_NAME, b64, response_of

ALL = {"key": b"\0", "range_end": b"\0"}


def pack_everything(patches, dice):
    plain, page = dice.choice([0, 300, 2000]), dice.choice([1, 400, 10_000])
    for module in (selecting, history):
        patches.setattr(module, "PLAIN_BYTES", plain)
    for module in (
        packing.__name__,
        listings.__name__,
        "raftd.etcd.responses",
        "raftd.etcd.events",
    ):
        patches.setattr(f"{module}.PAGE_BYTES", page)


async def in_both_protocols(port, method, request):
    path = f"/v3/{BY_NAME[method].paths.split()[0]}"
    stream = port.streams.request(path, json.dumps(request, default=b64).encode())
    responses = (await port.begin(method, request)).responses
    lines = map(json.loads, port.streams.bodies[stream].splitlines())
    as_json = [from_json(response_of(method), each.get("result", each)) for each in lines]
    assert as_json == responses
    return responses


def reads(dice, depth=0):
    if depth < 2 and dice.random() < 0.4:
        branch = [reads(dice, depth + 1) for _ in range(dice.randrange(4))]
        return {"request_txn": {"success": branch}}
    options = {"limit": dice.randrange(20), "keys_only": dice.random() < 0.2}
    options |= {"sort_order": dice.randrange(3), "sort_target": dice.randrange(5)}
    return {"request_range": {"key": b"%d" % dice.randrange(12), "range_end": b"9", **options}}


async def fill(port, dice, count=20):
    values = [dice.randbytes(dice.randrange(200)) for _ in range(count)]
    puts = [{"request_put": {"key": b"%d" % n, "value": each}} for n, each in enumerate(values)]
    return (await port.call("Txn", success=puts)).header.revision


async def test_a_streamed_response_equals_a_plain_one(autojump_clock, port, monkeypatch):
    dice = Random(1)
    await fill(port, dice)
    for _ in range(6):
        txn = {"success": [reads(dice) for _ in range(3)]}
        for method, request in (("Txn", txn), ("Range", reads(dice, 2)["request_range"])):
            (plain,) = await in_both_protocols(port, method, request)
            with monkeypatch.context() as patches:
                pack_everything(patches, dice)
                (packed,) = await in_both_protocols(port, method, request)
            assert _without_headers(packed) == _without_headers(plain)


def _without_headers(response):
    """The revision grows also while no key changes."""
    return [line for line in str(response).splitlines() if not line.strip().startswith("revision")]


async def test_previous_values_of_puts_are_streamed(autojump_clock, port, monkeypatch):
    await fill(port, Random(4), count=3)
    monkeypatch.setattr(selecting, "PLAIN_BYTES", 0)
    puts = [
        {"request_put": {"key": key, "ignore_value": True, "prev_kv": True}} for key in (b"0", b"2")
    ]
    before = (await port.call("Range", **ALL)).kvs
    stream = port.streams.request("/v3/kv/txn", json.dumps({"success": puts}, default=b64).encode())
    await port.wait(1)
    as_json = from_json(pb.TxnResponse, json.loads(port.streams.bodies[stream]))
    assert [each.response_put.prev_kv for each in as_json.responses] == before[::2]
    before = (await port.call("Range", **ALL)).kvs
    done = await port.call("Txn", success=puts)
    assert [each.response_put.prev_kv for each in done.responses] == before[::2]


async def test_packed_previous_values_and_events(autojump_clock, port, monkeypatch):
    dice = Random(2)
    for fragment in (False, True, False, True):
        start = await fill(port, dice) + 1
        items = (await port.call("Range", **ALL)).kvs
        pack_everything(monkeypatch, dice)
        monkeypatch.setattr("raftd.etcd.events.MAX_REQUEST_BYTES", 1500)
        assert (await port.call("DeleteRange", **ALL, prev_kv=True)).prev_kvs == items
        watch = ALL | {"start_revision": start, "prev_kv": True, "fragment": fragment}
        _, *parts, last = await in_both_protocols(port, "Watch", {"create_request": watch})
        assert [each.fragment for each in (*parts, last)] == [True] * len(parts) + [False]
        assert bool(parts) == fragment
        assert [each.prev_kv for part in (*parts, last) for each in part.events] == [*items]


async def test_a_folder_is_deleted_in_one_revision(autojump_clock, port, monkeypatch):
    monkeypatch.setattr(commands, "MAX_CHANGES", 10)
    monkeypatch.setattr(commands, "MAX_WIDE_CHANGES", 19)
    for first in (0, 10):
        puts = [{"request_put": {"key": b"%02d" % n}} for n in range(first, first + 10)]
        await port.call("Txn", success=puts)
    watch = await port.begin("Watch", {"create_request": ALL})
    assert (await port.call("DeleteRange", **ALL))[0] == 3
    deleted = await port.call("DeleteRange", key=b"01", range_end=b"\0")
    (events,) = [each.events for each in watch.responses[1:]]
    assert [each.kv.mod_revision for each in events] == [deleted.header.revision] * 19


@pytest.mark.parametrize("previous", [False, True])
async def test_a_revision_with_too_long_keys_cancels_only_its_watchers(
    autojump_clock, port, monkeypatch, previous
):
    await fill(port, Random(3))
    wanted = ALL | {"prev_kv": previous}, {"key": b"7"}
    watch = await port.begin("Watch", *({"create_request": each} for each in wanted))
    monkeypatch.setattr(history, "MAX_KEYS_BYTES", 20)
    await port.call("DeleteRange", **ALL)
    await port.call("Put", key=b"7")
    (cancelled,) = [each for each in watch.responses[2:] if each.watch_id == 0]
    assert "deleted have more than 20 bytes" in cancelled.cancel_reason
    kinds = [event.type for each in watch.responses for event in each.events]
    assert kinds == [pb.EventType.DELETE, pb.EventType.PUT]
