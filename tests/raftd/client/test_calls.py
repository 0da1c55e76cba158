"""What the typed calls make of a reply: a value, or ProtocolViolation."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.client import ProtocolViolation, calls
from raftd.client.calls import Call
from raftd.client.values import Get, Put, Txn
from tests.raftd.client.answers import event, item

CALLS: list[Call[Any]] = [
    calls.put("k", "v", None),
    calls.get("k", None, stale=False),
    calls.delete("k", prefix=False),
    calls.keys("k"),
    calls.history("k", prefix=False, before=None, limit=None),
    calls.watch("k", prefix=False, after=1),
    calls.txn(Txn()),
]
_FIELDS = (
    *("items", "item", "events", "more", "revision", "existed", "deleted", "succeeded", "failed"),
    *("results", "txn", "key", "value", "created", "modified", "version", "uid", "node", "time_ms"),
)
_LEAVES = st.none() | st.booleans() | st.integers() | st.floats() | st.sampled_from(["", "YQ=="])
_JSON = st.recursive(
    _LEAVES | st.just(item("k")) | st.just(event(3, "k")),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(_FIELDS), inner),
    max_leaves=4,
)


@pytest.mark.long
@given(st.sampled_from(CALLS), st.fixed_dictionaries({}, optional=dict.fromkeys(_FIELDS, _JSON)))
def test_any_reply_gives_a_value_or_a_protocol_violation(call: Call[Any], reply: Any) -> None:
    try:
        call.answer(reply)
    except ProtocolViolation as error:
        assert error.sent


def test_a_reply_that_is_nested_too_deeply_is_a_protocol_violation() -> None:
    reply: dict[str, Any] = {}
    for _ in range(5000):
        result = {"items": [], "more": False, "deleted": 0, "txn": reply}
        reply = {"succeeded": True, "revision": 1, "failed": [], "results": [result]}
    with pytest.raises(ProtocolViolation):
        calls.txn(Txn()).answer(reply)


def test_only_calls_that_change_nothing_may_be_retried() -> None:
    assert [call.changes for call in CALLS] == [True, False, True, False, False, False, False]
    inner = Txn(then=[Get("k")], otherwise=[Put("k", "v")])
    assert calls.txn(Txn(then=[inner])).changes
