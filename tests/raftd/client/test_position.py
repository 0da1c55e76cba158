"""A watch delivers each change once and in order, wherever streams end and history is trimmed."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.client.errors import CallError
from raftd.client.position import Position
from raftd.client.values import Change
from tests.raftd.client.answers import Fields, base64, change, event, item, keys

Write = tuple[str, str | None]


class Server:
    """A store whose revision N made the N-th write. `trimmed`: up to there, history is gone."""

    def __init__(self, writes: list[Write]) -> None:
        self.writes = writes
        self.newest = 0
        self.trimmed = 0

    def state(self, revision: int) -> dict[str, str]:
        after = dict(self.writes[:revision])
        return {key: value for key, value in after.items() if value is not None}

    def page(self, asked: Fields, size: int) -> Fields:
        """At most `size` keys."""
        revision = asked.get("revision", self.newest)
        modified = {key: n for n, (key, _) in enumerate(self.writes[:revision], 1)}
        left = [
            item(key, value, modified[key])
            for key, value in sorted(self.state(revision).items())
            if base64(key) > asked.get("after", "")
        ]
        return keys(revision, *left[:size], more=len(left) > size)

    def stream(self, after: int) -> list[Fields]:
        """All replies that there are by now. Raises CallError."""
        if after < self.trimmed:
            raise CallError("io.raftd.KV.Trimmed", {"first": self.trimmed})
        revisions = range(after + 1, self.newest + 1)
        return [change(n, event(n, *self.writes[n - 1])) for n in revisions]


@given(
    st.lists(st.tuples(st.sampled_from("abc"), st.sampled_from([None, "1", "2"])), max_size=12),
    st.booleans(),
    st.data(),
)
@pytest.mark.long
def test_each_revision_once_and_in_order(
    writes: list[Write], current: bool, data: st.DataObject
) -> None:
    server = Server(writes)
    server.newest = data.draw(st.integers(0, len(writes)), label="newest at the beginning")
    position = Position("", prefix=True, after=None, current=current)
    if (call := position.newest()) is not None:
        position.begin(call.answer(server.page(call.parameters, 1)))
    seen = Seen(server, 0 if current else server.newest)
    while seen.revision < len(writes):
        server.newest = data.draw(st.integers(server.newest, len(writes)), label="newest")
        server.trimmed = data.draw(st.integers(server.trimmed, server.newest), label="trimmed")
        page = position.next_call()
        if page is not None:
            seen.take(position.read(page.answer(server.page(page.parameters, 2))))
            continue
        stream = position.stream()
        try:
            replies = server.stream(stream.parameters.get("after", 0))
        except CallError as error:
            position.refused(error)
            continue
        received = data.draw(st.integers(0, len(replies)), label="received before the stream ends")
        for reply in replies[:received]:
            seen.take(position.follow(stream.answer(reply)))
        if received == len(replies) and server.newest == len(writes):
            break
    if seen.revision:
        assert seen.mirror == server.state(seen.revision)


class Seen:
    """What a program knows that does what docs/store/python.md says."""

    def __init__(self, server: Server, revision: int) -> None:
        self._server = server
        self.revision = revision
        self.mirror = server.state(revision)

    def take(self, change: Change | None) -> None:
        if change is None:
            return
        if change.resync:
            self.mirror = {}
            assert change.revision >= self.revision
        else:
            assert change.revision == self.revision + 1, "none is missing, none comes again"
        for each in change.events:
            if each.text is None:
                self.mirror.pop(each.key, None)
            else:
                self.mirror[each.key] = each.text
        self.revision = change.revision
        assert self.mirror == self._server.state(self.revision)
