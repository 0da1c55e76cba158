"""The protocol without IO: any bytes give replies, or ProtocolViolation."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.client import protocol
from raftd.client.errors import ProtocolViolation
from raftd.client.protocol import Protocol, Reply, daemon_timeout_ms

PING = "org.example.Ping"


def replies(core: Protocol) -> list[Reply]:
    return list(iter(core.next_reply, None))


def message(**fields: Any) -> bytes:
    return json.dumps(fields).encode() + b"\0"


def test_a_call_is_one_object_and_a_zero_byte() -> None:
    core = Protocol()
    assert core.call(PING, {"word": "é"}) == (
        1,
        b'{"method":"org.example.Ping","parameters":{"word":"\\u00e9"}}\0',
    )
    assert core.call(PING, more=True) == (
        2,
        b'{"method":"org.example.Ping","parameters":{},"more":true}\0',
    )


def test_replies_belong_to_the_calls_in_their_order() -> None:
    core = Protocol()
    numbers = [core.call(PING)[0], core.call(PING, more=True)[0], core.call(PING)[0]]
    core.receive(message(parameters={"n": 1}) + message(parameters={"n": 2}, continues=True))
    core.receive(message(error="org.example.Gone", parameters={"n": 3}) + message())
    assert replies(core) == [
        Reply(numbers[0], {"n": 1}),
        Reply(numbers[1], {"n": 2}, is_last=False),
        Reply(numbers[1], {"n": 3}, error="org.example.Gone"),
        Reply(numbers[2], {}),
    ]


@given(st.lists(st.integers(1, 9)), st.lists(st.integers(0, 5), min_size=1))
def test_replies_are_parsed_however_their_bytes_are_split(
    numbers: list[int], words: list[int]
) -> None:
    core = Protocol()
    data = b""
    for word in words:
        core.call(PING)
        data += message(parameters={"word": "x" * word})
    found: list[Reply] = []
    for size in [*numbers, len(data)]:
        core.receive(data[:size])
        data = data[size:]
        found += replies(core)
    assert [len(reply.parameters["word"]) for reply in found] == words
    assert [reply.call for reply in found] == list(range(1, len(words) + 1))


@pytest.mark.parametrize(
    "data",
    [
        *(b"hello", b"[1]", b"\xff\xfe", b"", b"[" * 100_000, b"1" * 10_000, b'{"parameters":[]}'),
        *(b'{"error":5}', b'{"error":""}', b'{"parameters":{},"continues":true}'),
    ],
)
def test_a_message_that_is_not_a_reply_is_a_protocol_violation(data: bytes) -> None:
    core = Protocol()
    core.call(PING)
    core.receive(data + b"\0")
    with pytest.raises(ProtocolViolation):
        core.next_reply()


def test_a_reply_without_a_call_is_a_protocol_violation() -> None:
    core = Protocol()
    core.receive(message(parameters={}))
    with pytest.raises(ProtocolViolation, match="no call"):
        core.next_reply()


def test_an_oversized_reply_is_a_protocol_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "MAX_REPLY_BYTES", 10)
    core = Protocol()
    core.call(PING)
    core.receive(b"x" * 10)
    assert core.next_reply() is None
    core.receive(b"x")
    with pytest.raises(ProtocolViolation, match="longer than 10 bytes"):
        core.next_reply()


_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=8,
)
_ALMOST = st.dictionaries(st.sampled_from(["parameters", "error", "continues", "x"]), _JSON)


@given(st.lists(st.binary() | _ALMOST.map(lambda fields: message(**fields))), st.booleans())
@pytest.mark.long
def test_any_bytes_give_replies_or_a_protocol_violation(pieces: list[bytes], more: bool) -> None:
    core = Protocol()
    numbers = [core.call(PING, more=more)[0] for _ in range(3)]
    try:
        for piece in pieces:
            core.receive(piece)
            for reply in replies(core):
                assert reply.call in numbers
                assert isinstance(reply.parameters, dict)
                assert isinstance(reply.error, str)
    except ProtocolViolation as error:
        assert str(error)


def test_the_daemons_timeout_is_slightly_shorter_than_the_clients() -> None:
    assert [daemon_timeout_ms(seconds) for seconds in (5, 1, 0.0001)] == [4500, 800, 1]
