"""`ScriptedDaemon`: a fake node whose streams of replies follow a script, in virtual time."""

import math

import trio

from raftd.client import NoDaemon
from raftd.client.connection import Connection
from raftd.client.pool import Pool
from tests.raftd.client.outages import World
from tests.support.fake_daemon import AnswerTable, Stream, _encode


class ScriptedDaemon(AnswerTable):
    """Also the `Network` of `pool`. A number among the replies of a `Stream` is the time at which
    the following replies arrive."""

    sleep = staticmethod(trio.sleep)
    shield = World.shield
    room = World.room

    def __init__(self):
        super().__init__("raftd.sock", {"Revoke": {"existed": True}})
        self.pool = Pool(self, self.path, None, 5.0)
        self.is_up = True
        self.attempts = 0
        self.streams = []

    def script(self, *answers):
        """Set the answers to the next calls that open or resume a session."""
        remaining = iter(answers)
        self.answers["Session"] = lambda _: next(remaining)

    @property
    def open_sessions(self):
        return sum(stream.is_session and not stream.is_closed for stream in self.streams)

    async def connect(self, path, _deadline):
        self.attempts += 1
        assert self.attempts < 1000, "the client does not pause"
        await trio.lowlevel.checkpoint()
        if not self.is_up:
            raise NoDaemon(path, "the socket does not exist")
        self.streams.append(_Stream(self))
        return Connection(path, self.streams[-1])


class _Stream:
    def __init__(self, daemon):
        self._daemon = daemon
        self._timeline = []
        self._is_receiving = False
        self.is_session = self.is_closed = False
        self.files = []

    async def send(self, data, _deadline):
        self.is_session = b".Session" in data
        answer = self._daemon.answer_to(data.removesuffix(b"\0"))
        if not isinstance(answer, Stream):
            self._timeline = [(0, _encode(answer))]
            return True
        time = 0
        for reply in answer.replies:
            if isinstance(reply, int | float):
                time = reply
            else:
                self._timeline.append((time, _encode(reply, continues=True)))
        if answer.ends:
            self._timeline.append((time, b""))
        return True

    async def receive(self, deadline):
        assert not self._is_receiving, "two tasks read one connection"
        self._is_receiving = True
        try:
            while (data := self.receive_now()) is None:
                arrives = self._timeline[0][0] if self._timeline else math.inf
                seconds = deadline.limit(arrives - trio.current_time())
                await trio.sleep(max(seconds, 1e-6))
            return data
        finally:
            self._is_receiving = False

    def receive_now(self):
        if not self._timeline or self._timeline[0][0] > trio.current_time():
            return None
        _, data = self._timeline[0]
        if data:
            del self._timeline[0]
        return data

    async def aclose(self):
        self.is_closed = True
