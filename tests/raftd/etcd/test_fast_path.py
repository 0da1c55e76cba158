"""The fast path answers like the long one, and keeps the same limits.

Each write takes the fast path first. The long path then must propose the same bytes, and gets the
same result. tests/raftd/state_machine/kv/test_short_paths.py shows that these give equal hashes.
"""

import random
from collections import Counter
from contextlib import contextmanager

import h2.settings
import pytest

from raftd.api.base.access import Caller
from raftd.api.base.rights import Rights
from raftd.etcd import callers, fast_path
from raftd.etcd.fast_path import FastPath
from raftd.etcd.messages import pb
from raftd.etcd.operations import assign_of
from raftd.http.connection import UNSENT_BYTES
from raftd.scheduler.future import Future
from raftd.state_machine.kv import reading, transacting
from tests.raftd.etcd.clients import BY_NAME
from tests.raftd.etcd.logins import cheap_hashes, doors  # noqa: F401
from tests.raftd.etcd.virtual import framed
from tests.support.dice import mostly

KEYS = [b"app/a", b"app/b", b"app/" + b"c" * 124, b"other"]
ODD_KEYS = [b"", b"raftd/etcd/x", b"app/lock/7", b"k" * 127, b"k" * 4097, b"k" * 16384]
CALLERS = [
    Caller.remote("all"),
    Caller.remote("app", rights=Rights(read=(b"app/",), write=(b"app/",))),
    Caller.remote("reader", rights=Rights(read=(b"",))),
]
RANGE_FIELDS = [
    *({name: True} for name in ("serializable", "keys_only", "count_only")),
    *({"limit": each} for each in (1, 1, 2, -1)),
    *({name: 1} for name in ("revision", "sort_order", "max_mod_revision")),
    {"range_end": b"z"},
    {"limit": 1, "keys_only": True},
]


def key_of(dice):
    return mostly(dice, dice.choice(KEYS), *ODD_KEYS)


def get_of(dice, key):
    return {"key": key} | (dice.choice(RANGE_FIELDS) if dice.random() < 0.3 else {})


def put_of(dice, key):
    put = {"key": key, "value": dice.randbytes(dice.choice([0, 9, 9, 3000]))}
    flags = ({name: True} for name in ("prev_kv", "ignore_value", "ignore_lease"))
    return put | {"lease": mostly(dice, dice.choice([0, 7]), 8, -1)} | mostly(dice, {}, *flags)


def txn_of(dice, revisions):
    key = key_of(dice)
    compare = mostly(
        dice,
        {"target": 2, "mod_revision": dice.choice([0, *[revisions.get(key, 0)] * 2])},
        *({"target": 3, "value": b""}, {"target": 1, "result": 1}, {"target": 9}),
        {"range_end": b"z"},
    )
    get, put = {"request_range": get_of(dice, key)}, {"request_put": put_of(dice, key)}
    others = [], [get], [put], [{}], [put, get], [{"request_delete_range": {"key": key}}]
    return {
        "compare": [compare | {"key": key}] * mostly(dice, 1, 0, 2),
        "success": mostly(dice, [put], *others),
        "failure": mostly(dice, dice.choice([[], [get]]), *others),
    }


def general_put(_, call, request):
    """A put as a `Put` command, with the general means. A transaction has another result."""
    put = assign_of(request)
    if put.previous or put.keep_value or put.keep_lease:
        return False
    answer = call.api.intervals.put(
        put.key, put.value, put.lease, caller=call.caller, timeout=call.timeout
    )
    call.answer(
        answer,
        lambda _, done: call.reply_encoded(call.port.encoded_header(call.encode, done.revision)),
    )
    return True


@contextmanager
def long_path():
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(FastPath, "get", lambda *_: False)
        patches.setattr(FastPath, "txn", lambda *_: False)
        patches.setattr(FastPath, "put", general_put)
        patches.setattr(transacting, "is_compare_and_put", lambda _: False)
        yield patches


def begin(port, method, request, *headers):
    body = framed(BY_NAME[method].request(**request).SerializeToString())
    return port.raw(method, body, headers=headers)


async def outcomes(port, method, requests):
    """The status and the bytes of each response, and what the metrics have counted."""
    counts = port.port.api.metrics.requests["grpc"]
    before = Counter(counts)
    calls = [begin(port, method, each) for each in requests]
    while not all(each.status for each in calls):
        await port.wait(0.01)
    return [(each.status, port.streams.bodies[each.id]) for each in calls], Counter(counts) - before


async def write_both_ways(port, method, request):
    node, proposed = port.host.node, {}
    propose = node.propose

    def record(body, **options):
        proposed[body] = propose(body, **options)
        return proposed[body]

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(node, "propose", record)
        found = await outcomes(port, method, [request])
    with long_path() as patches:
        patches.setattr(node, "propose", lambda body, **_: Future.done(proposed.pop(body).result()))
        assert await outcomes(port, method, [request]) == found, request
    assert not proposed


def counting(taken, name):
    method = getattr(FastPath, name)

    def counted(*arguments):
        taken[name] += (is_taken := method(*arguments))
        return is_taken

    return counted


@pytest.mark.parametrize(
    ("seed", "steps"), [(0, 25), *(pytest.param(n, 200, marks=pytest.mark.long) for n in (1, 2))]
)
async def test_both_paths_produce_the_same_responses_and_commands(
    autojump_clock, port, monkeypatch, seed, steps
):
    dice, taken, revisions = random.Random(seed), Counter(), {}
    for name in ("get", "put", "txn"):
        monkeypatch.setattr(FastPath, name, counting(taken, name))
    monkeypatch.setattr(reading, "MAX_ANSWER_BYTES", 4000)
    await port.call("LeaseGrant", ID=7, TTL=60)  # the age of a longer one would enter the log
    await port.wait(2)
    for _ in range(steps):
        caller = mostly(dice, dice.choice(CALLERS[:2]), CALLERS[2])
        port.port.admission.caller_of = lambda _, caller=caller: caller
        await write_both_ways(port, "Put", put_of(dice, key_of(dice)))
        await write_both_ways(port, "Txn", txn_of(dice, revisions))
        gets = [get_of(dice, key_of(dice)) for _ in range(5)]
        found = await outcomes(port, "Range", gets)
        with long_path():
            assert await outcomes(port, "Range", gets) == found, gets
        for _, body in found[0]:
            kvs = pb.RangeResponse.FromString(body[5:]).kvs
            revisions |= {each.key: each.mod_revision for each in kvs}
    assert min(taken[name] for name in ("get", "put", "txn")) > steps / 3


async def test_each_get_keeps_its_own_deadline(autojump_clock, port):
    port.isolate()
    gets = [begin(port, "Range", {"key": b"a"}, ("grpc-timeout", f"{n}S")) for n in (3, 1, 2)]
    await port.wait(1.5)
    assert [each.status and each.status[0] for each in gets] == [None, 14, None]
    await port.wait(1)
    assert [each.status and each.status[0] for each in gets] == [None, 14, 14]
    await port.wait(1)


@pytest.mark.long
async def test_gets_that_are_reset_count_until_they_end(autojump_clock, port, monkeypatch):
    monkeypatch.setattr(fast_path, "MAX_GETS", 3)
    port.isolate()
    gets = [await port.begin("Range", {"key": b"a"}) for _ in range(5)]
    assert len(port.host.node.reads.waiting) >= 5
    used = port.server.used
    for each in gets:
        each.cancel()
    await port.wait()
    assert (port.port.fast_path._gets, port.server.used) == (3, used)
    await port.wait(8)
    assert (port.port.fast_path._gets, port.server.used) == (0, 0)


async def test_values_are_not_read_for_a_client_without_room(autojump_clock, port):
    value = bytes(400_000)
    await port.call("Put", key=b"a", value=value)
    # Every two gets have a query of their own.
    timeouts = [("grpc-timeout", f"{3000 + number // 2 * 50}m") for number in range(60)]
    gets = [begin(port, "Range", {"key": b"a"}, each) for each in timeouts]
    await port.wait(1)
    assert UNSENT_BYTES < port.server.used < UNSENT_BYTES + (2 << 20)
    for each in gets[:-1]:
        each.cancel()
    gets[-1].read_on()
    await port.wait(1)
    assert gets[-1].responses[0].kvs[0].value == value


async def test_a_brief_response_waits_for_its_window(autojump_clock, port):
    await port.call("Put", key=b"a", value=b"v" * 100)
    port.streams.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 30})
    get = await port.begin("Range", {"key": b"a"})
    assert (get.status, len(port.streams.bodies[get.id])) == (None, 30)
    get.read_on()
    await port.wait()
    assert (get.status[0], get.responses[0].kvs[0].value) == (0, b"v" * 100)


async def test_a_waiting_get_ends_with_its_token(autojump_clock, tmp_path):
    async with doors(tmp_path) as (door, _):
        await door.add()
        token = [("token", await door.log_in())]
        assert (await door.begin("Range", {"key": b"/other"}, headers=token)).status[0] == 7
        door.isolate()
        get = await door.begin("Range", {"key": b"/app/k"}, headers=token)
        assert door.port.fast_path._gets == 1
        door.port.admission._use_list({}, {}, is_current=True)
        await door.wait()
        assert get.status == (14, callers._CHANGED.text)
        await door.wait(8)
