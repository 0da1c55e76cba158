"""io.raftd.KV: what goes to the driver, and what comes back."""

from __future__ import annotations

import json
import re
from typing import Any

import msgspec
import pytest

from raftd.api.base.access import Caller
from raftd.state_machine.kv import commands
from raftd.varlink.handlers import txn
from raftd.varlink.handlers.call import Call
from raftd.varlink.protocol import KV, interface_text
from tests.raftd.varlink.fake_node import NOW_MS, FakeNode
from tests.raftd.varlink.handler_calls import ROOT, A, B, C, Socket, invalid, refused

# io.raftd.KV


async def test_put_get_delete(socket: Socket, node: FakeNode) -> None:
    assert await socket.call("KV.Put", key=A, value=B) == {"revision": 1, "existed": False}
    item = {"key": A, "value": B, "created": 1, "modified": 1, "version": 1, "revision": 1}
    assert await socket.call("KV.Get", key=A) == {"item": item}
    assert await socket.call("KV.Delete", key=A) == {"revision": 2, "deleted": 1, "existed": True}
    assert await socket.call("KV.Delete", key=A) == {"revision": 3, "deleted": 0, "existed": False}
    assert await refused(socket, "KV.Get", key=A) == ("KV.NotFound", {"key": A})
    assert [proposal.command for proposal in node.proposals] == [
        commands.Put(b"a", b"b"),
        commands.Delete(b"a"),
        commands.Delete(b"a"),
    ]


async def test_the_callers_uid_goes_into_the_log(socket: Socket, node: FakeNode) -> None:
    await socket.call("KV.Put", Call(Caller(4711)), key=A, value=B)
    assert node.proposals[0].uid == 4711


async def test_any_bytes_are_keys_and_values(socket: Socket, node: FakeNode) -> None:
    every_byte = commands.encode(bytes(range(256)))[2:]
    text = json.loads(msgspec.json.encode(every_byte))
    await socket.call("KV.Put", key=text, value=text)
    assert node.proposals[0].command == commands.Put(every_byte, every_byte)
    assert (await socket.call("KV.Get", key=text))["item"]["value"] == text


async def test_a_range_is_limited_by_its_parameters(socket: Socket, node: FakeNode) -> None:
    for key in (A, B, C):
        await socket.call("KV.Put", key=key, value=key)

    async def keys(**parameters: Any) -> tuple[list[str], bool]:
        reply = await socket.call("KV.Range", **parameters)
        return [item["key"] for item in reply["items"]], reply["more"]

    assert await keys() == ([A, B, C], False)
    assert await keys(limit=2) == ([A, B], True)
    assert await keys(after=A, stale=True) == ([B, C], False)
    assert await keys(prefix=B) == ([B], False)
    assert await keys(limit=10**9) == ([A, B, C], False)
    assert node.stale == [False, False, True, False, False]
    for limit in (0, -1):
        assert await refused(socket, "KV.Range", limit=limit) == invalid("limit")


async def grant(node: FakeNode, lease: int) -> None:
    await node.propose(commands.encode(commands.LeaseGrant(15_000, lease)), uid=4242, timeout=1)


async def test_a_lease_is_shown_if_there_is_one(socket: Socket, node: FakeNode) -> None:
    await grant(node, 7)
    await socket.call("KV.Put", key=A, value=B, lease=7)
    assert (await socket.call("KV.Get", key=A))["item"]["lease"] == 7


async def test_a_put_with_an_invalid_lease_id_is_refused(socket: Socket, node: FakeNode) -> None:
    for lease in (0, -1, 2**63):
        assert await refused(socket, "KV.Put", key=A, value=B, lease=lease) == invalid("lease")
    assert node.proposals == []


async def test_delete_with_a_prefix(socket: Socket, node: FakeNode) -> None:
    for key in (A, B):
        await socket.call("KV.Put", key=key, value=C)
    reply = await socket.call("KV.Delete", ROOT, key="", prefix=True)
    assert reply == {"revision": 3, "deleted": 2, "existed": True}
    assert node.items == {}


async def test_earlier_revisions_and_the_history_can_be_read(
    socket: Socket, node: FakeNode
) -> None:
    await socket.call("KV.Put", Call(Caller(7)), key=A, value=B)
    await socket.call("KV.Put", key=A, value=C)
    assert (await socket.call("KV.Get", key=A, revision=1))["item"]["value"] == B
    found = await socket.call("KV.Range", revision=1)
    assert ([item["value"] for item in found["items"]], found["revision"]) == ([B], 1)
    found = await socket.call("KV.History", key="", prefix=True, before=2)
    assert (found["more"], found["trimmed"]) == (False, 0)
    event = {"key": A, "value": B, "created": 1, "version": 1, "revision": 1}
    writer = {"uid": 7, "node": "node1", "time_ms": NOW_MS}
    assert found["events"] == [event | writer | {"lease": None}]
    assert await socket.call("KV.History", key=A, before=2, stale=True) == found
    assert node.stale[-2:] == [False, True]
    for method, name in (("Get", "revision"), ("History", "before"), ("History", "limit")):
        assert await refused(socket, f"KV.{method}", key=A, **{name: 0}) == invalid(name)


async def test_reading_a_trimmed_revision_fails(socket: Socket, node: FakeNode) -> None:
    await socket.call("KV.Put", key=A, value=B)
    await node.propose(commands.encode(commands.Trim(2)), uid=0, timeout=1)
    answer = await refused(socket, "KV.Get", key=A, revision=1)
    assert answer == ("KV.Trimmed", {"first": 2})


async def test_a_transaction_is_converted_and_its_outcome_is_returned(
    socket: Socket, node: FakeNode
) -> None:
    compare = [
        {"key": A, "absent": True},
        {"key": B, "is": "!=", "value": C},
        {"key": B, "is": ">", "modified": 5},
        {"key": C, "held": 0},
    ]
    then = [{"put": A, "value": B, "lease": 5}, {"get": "", "prefix": True, "limit": 5}]
    inner = {"compare": [{"key": A, "version": 0}], "then": [{"delete": A}]}
    otherwise = [{"txn": inner}, {"get": A}, {"delete": "", "prefix": True}]
    reply = await socket.call("KV.Txn", ROOT, compare=compare, then=then, otherwise=otherwise)
    nothing = {"items": [], "more": False, "deleted": 0}
    succeeded = {"succeeded": True, "revision": 1, "failed": [], "results": [nothing]}
    assert reply == {
        "succeeded": False,
        "revision": 1,
        "failed": [1, 2],
        "results": [nothing | {"txn": succeeded}, nothing, nothing],
    }
    assert node.proposals[0].command == commands.Txn(
        (
            commands.Compare(b"a", "created", "=", 0),
            commands.Compare(b"b", "value", "!=", b"c"),
            commands.Compare(b"b", "modified", ">", 5),
            commands.Compare(b"c", "held", "=", 0),
        ),
        (commands.Put(b"a", b"b", 5), commands.Range(b"", 5)),
        (
            commands.Txn((commands.Compare(b"a", "version", "=", 0),), (commands.Delete(b"a"),)),
            commands.Get(b"a"),
            commands.DeletePrefix(b""),
        ),
    )
    await grant(node, 5)
    reply = await socket.call("KV.Txn", then=then)
    item = {
        "key": A,
        "value": B,
        "created": 3,
        "modified": 3,
        "version": 1,
        "revision": 3,
        "lease": 5,
    }
    assert reply["results"] == [nothing, nothing | {"items": [item]}]


@pytest.mark.parametrize(
    ("parameters", "wrong"),
    [
        ({"compare": [{"key": A}]}, "compare[0]"),
        ({"compare": [{"key": A, "absent": False}]}, "compare[0]"),
        ({"compare": [{"key": A, "absent": True, "version": 1}]}, "compare[0]"),
        ({"compare": [{"key": A, "is": "~", "version": 1}]}, "compare[0].is"),
        ({"compare": [{"key": "?", "version": 1}]}, "compare[0].key"),
        ({"compare": [{"version": 1}]}, "compare[0]"),
        ({"then": [{"get": A}, {}]}, "then[1]"),
        ({"then": [{"put": A}]}, "then[0]"),
        ({"then": [{"put": A, "value": B, "prefix": True}]}, "then[0]"),
        ({"then": [{"get": A, "value": B}]}, "then[0]"),
        ({"then": [{"get": A, "limit": 5}]}, "then[0]"),
        ({"then": [{"get": A, "prefix": True, "limit": 0}]}, "then[0].limit"),
        ({"then": [{"delete": A, "get": A}]}, "then[0]"),
        ({"then": [{"delete": A, "limit": 1}]}, "then[0]"),
        ({"then": [{"gte": A}]}, "then[0]"),
        ({"then": [{"put": A, "value": B, "lease": -1}]}, "then[0].lease"),
        ({"then": [{"put": A, "value": B, "lease": 0}]}, "then[0].lease"),
        ({"then": [{"put": A, "value": B, "lease": 2**63}]}, "then[0].lease"),
        ({"compare": [{"key": A, "version": 2**63}]}, "compare[0].version"),
        ({"otherwise": [{"txn": {"then": [{"put": A}]}}]}, "otherwise[0].txn.then[0]"),
        ({"otherwise": [{"txn": {"then": 5}}]}, "otherwise[0].txn.then"),
        ({"otherwise": [{"txn": {}, "prefix": True}]}, "otherwise[0]"),
        ({"then": {}}, "then"),
    ],
)
async def test_the_wrong_part_of_a_transaction_is_named(
    socket: Socket, node: FakeNode, parameters: dict[str, Any], wrong: str
) -> None:
    assert await refused(socket, "KV.Txn", **parameters) == invalid(wrong)
    assert node.proposals == []


def test_the_interface_describes_what_transactions_are_made_of() -> None:
    text = interface_text(KV)
    for struct in (txn.Compare, txn.Operation):
        described = re.search(
            rf"^type {struct.__name__} \((.*?)^\)", text, re.DOTALL | re.MULTILINE
        )
        assert described is not None
        names = re.findall(r"(\w+):", described[1])
        assert names == [field.encode_name for field in msgspec.structs.fields(struct)]


async def test_a_put_with_an_empty_key_is_invalid(socket: Socket) -> None:
    answer = await refused(socket, "KV.Put", key="", value=A)
    assert answer == ("KV.Invalid", {"reason": "a key has 1 to 4096 bytes"})


@pytest.mark.parametrize("text", ["YQ", "YQ=", "Y Q==", "YQ==\n", "YQ==YQ==", "é", "=", "-_=="])
async def test_base64_is_strict(socket: Socket, node: FakeNode, text: str) -> None:
    assert await refused(socket, "KV.Put", key=text, value=A) == invalid("key")
    assert await refused(socket, "KV.Put", key=A, value=text) == invalid("value")
    assert node.proposals == []


@pytest.mark.parametrize(
    ("timeout_ms", "seconds"),
    [(None, 5.0), (1, 0.001), (60_000, 60.0), (60_001, 60.0), (2**63 - 1, 60.0)],
)
async def test_timeouts_are_bounded(
    socket: Socket, node: FakeNode, timeout_ms: int | None, seconds: float
) -> None:
    await socket.call("KV.Put", key=A, value=B, timeout_ms=timeout_ms)
    await socket.call("KV.Get", key=A, timeout_ms=timeout_ms)
    await socket.call("Node.GetStatus", timeout_ms=timeout_ms)
    assert node.proposals[0].timeout == seconds
    assert node.timeouts[0] == seconds
    assert set(node.timeouts[1:]) == {seconds if timeout_ms else 1.0}
    for wrong in (0, -1):
        assert await refused(socket, "KV.Get", key=A, timeout_ms=wrong) == invalid("timeout_ms")


async def test_compare_and_set(socket, node):
    method = "KV.CompareAndSet"
    missing = "KV.CompareFailed", {"revision": 0, "value": None}
    assert await refused(socket, method, key=A, expected_value="", value=B) == missing
    assert await socket.call(method, key=A, absent=True, value="") == {
        "revision": 2,
        "existed": False,
    }
    other = "KV.CompareFailed", {"revision": 2, "value": ""}
    for wrong in {"absent": True}, {"expected_revision": 0}, {"expected_value": B}:
        assert await refused(socket, method, key=A, value=C, **wrong) == other
    assert (await socket.call(method, key=A, expected_value="", value=B))["existed"]
    assert node.items[b"a"].value == b"b"
    assert await socket.call(method, key=A, expected_revision=6) == {"revision": 7, "existed": True}
    assert not (await socket.call(method, key=A, expected_revision=0))["existed"]
    assert node.items == {}
    for wrong in {}, {"absent": False}, {"expected_revision": -1}:
        assert await refused(socket, method, key=A, **wrong) == invalid("expected_revision")
    assert await refused(socket, method, key=A, expected_value=B, absent=True) == invalid("absent")


@pytest.mark.parametrize("depth", ["outer", "nested"])
async def test_a_transaction_whose_comparison_fails_leaves_the_key_alone(socket, node, depth):
    await socket.call("KV.Put", key=A, value=B)
    parameters = {"compare": [{"key": A, "absent": True}], "then": [{"put": A, "value": C}]}
    if depth == "nested":
        parameters = {"then": [{"txn": parameters}]}
    await socket.call("KV.Txn", **parameters)
    assert node.items[b"a"].value == b"b"


@pytest.mark.parametrize(
    "expectation",
    [{"expected_revision": 9}, {"expected_value": C}, {"absent": True}],
    ids=["revision", "value", "absent"],
)
async def test_compare_and_set_leaves_an_unexpected_key_alone(socket, node, expectation):
    await socket.call("KV.Put", key=A, value=B)
    error, _ = await refused(socket, "KV.CompareAndSet", key=A, value=C, **expectation)
    assert error == "KV.CompareFailed"
    assert node.items[b"a"].value == b"b"
