"""Which answers are made now, and which wait until there is room for them."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from functools import partial

import pytest

from raftd.api.base.limits import Limits, Memory
from raftd.varlink.replies import Replies, ReplySlot

LIMIT = 100_000
LARGE = b"x" * LIMIT


@pytest.fixture
def client() -> Iterator[tuple[socket.socket, socket.socket]]:
    ours, theirs = socket.socketpair(socket.AF_UNIX)
    with ours, theirs:
        ours.setblocking(False)
        yield ours, theirs


@pytest.fixture
def replies(client: tuple[socket.socket, socket.socket]) -> Replies:
    return Replies(
        client[0],
        Limits(message_bytes=LIMIT),
        Memory(1 << 30),
        on_progress=lambda: None,
        on_break=lambda: None,
        spawn=lambda *_: None,
    )


def test_answers_are_resumed_in_the_order_of_the_calls(replies: Replies) -> None:
    slots = [replies.take_slot(1) for _ in range(5)]
    made: list[ReplySlot] = []
    replies.fill(slots[1], LARGE)
    for number in (4, 2, 3):
        assert not slots[number].has_room
        slots[number].when_room(partial(made.append, slots[number]))
    replies.fill(slots[0], b"\0")
    replies.flush()
    replies.resume()
    assert made == slots[2:]


def test_no_answer_is_made_while_an_earlier_one_waits(replies: Replies) -> None:
    """It could not be sent, and would take the room that the earlier one needs."""
    slots = [replies.take_slot(1) for _ in range(4)]
    made: list[ReplySlot] = []
    replies.fill(slots[0], b"\0")
    replies.fill(slots[1], LARGE)
    assert not slots[2].has_room
    slots[2].when_room(partial(made.append, slots[2]))
    replies.flush()
    assert replies.unsent == 0
    assert not slots[3].has_room
    replies.resume()
    assert made == [slots[2]]
    assert slots[3].has_room


def test_waiting_replies_are_resumed_when_the_connection_breaks(replies: Replies) -> None:
    slots = [replies.take_slot(1) for _ in range(100)]
    made: list[ReplySlot] = []
    replies.fill(slots[1], LARGE)
    for slot in slots[2:]:
        assert not slot.has_room
        slot.when_room(partial(made.append, slot))
    replies.abort()
    replies.resume()
    assert made == slots[2:]
    assert all(slot.is_gone and not slot.has_room for slot in slots)
