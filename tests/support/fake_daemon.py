"""Fake nodes that answer Varlink calls from a table.

`FakeDaemon` serves a Unix socket from a thread. `InProcessDaemon` needs neither a socket nor a
thread, so its tests can run in `make test`.

`answers` maps the name of a method, without its interface, to its answer. `calls` lists all calls.
If a method has no answer, the reply is MethodNotFound, as from a real daemon.
"""

from __future__ import annotations

import errno
import json
import socket
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from types import MappingProxyType, TracebackType
from typing import Any, NamedTuple, Self

from raftd.client.connection import Connection, why_not_connected
from raftd.client.deadline import Deadline

Parameters = dict[str, Any]


class Error(NamedTuple):
    """A Varlink error."""

    name: str
    parameters: Mapping[str, Any] = MappingProxyType({})


class Stream(NamedTuple):
    """Several replies. A threading.Event among them is waited for, and an error is the last one.
    Then the connection stays open, as for a log in which nothing happens, or is closed if `ends` is
    set."""

    replies: Iterable[Parameters | threading.Event | Error]
    ends: bool = False


class Raw(NamedTuple):
    """Sends these bytes and closes the connection."""

    data: bytes


SILENCE = object()
"""Sends no answer."""

Answer = Any
"""The parameters of a reply, one of the above, or a function that returns one from the call's
parameters."""


class AnswerTable:
    """The answers of a fake node, and the calls that it has received."""

    def __init__(self, path: Path, answers: dict[str, Answer]) -> None:
        self.path = path
        self.answers = answers
        self.calls: list[tuple[str, Parameters]] = []

    def asked(self, method: str) -> list[Parameters]:
        """The parameters of each call of `method`."""
        return [parameters for name, parameters in self.calls if name.endswith("." + method)]

    def answer_to(self, message: bytes) -> Answer:
        """Record the call in `message`, and return its answer."""
        call = json.loads(message)
        self.calls.append((call["method"], call["parameters"]))
        answer = self.answers.get(call["method"].rpartition(".")[2])
        if callable(answer):
            answer = answer(call["parameters"])
        if answer is None:
            return Error("org.varlink.service.MethodNotFound", {"method": call["method"]})
        return answer


class InProcessDaemon(AnswerTable):
    """Answers each call of the blocking client while the client sends it.

    Use `connect` in place of `BlockingNetwork.connect`. An empty file stands for the socket, so
    that raftctl discovers the node. `Stream` and `SILENCE` need a `FakeDaemon`."""

    def __init__(self, path: Path, answers: dict[str, Answer]) -> None:
        super().__init__(path, answers)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        self.errors: list[Exception] = []
        """The exceptions that answers have raised. raftctl would turn them into an exit status."""

    async def connect(self, path: str, _deadline: Deadline) -> Connection:
        if path != str(self.path):
            raise why_not_connected(path, FileNotFoundError(errno.ENOENT, "no such socket"))
        return Connection(path, _InProcessStream(self))


class _InProcessStream:
    """The client's end of a connection to an `InProcessDaemon`."""

    def __init__(self, daemon: InProcessDaemon) -> None:
        self._daemon = daemon
        self._unread = b""
        self._is_closed = False
        self.files: list[int] = []

    async def send(self, data: bytes, _deadline: Deadline) -> bool:
        if self._is_closed:
            return False
        try:
            answer = self._daemon.answer_to(data.removesuffix(b"\0"))
            assert answer is not SILENCE and not isinstance(answer, Stream), "use a FakeDaemon"
        except Exception as error:
            self._daemon.errors.append(error)
            raise
        if isinstance(answer, Raw):
            self._unread += answer.data
            self._is_closed = True
        else:
            self._unread += _encode(answer)
        return True

    async def receive(self, deadline: Deadline) -> bytes:
        data = self.receive_now()
        if data is None:
            raise deadline.passed()
        return data

    def receive_now(self) -> bytes | None:
        if not self._unread and not self._is_closed:
            return None
        data = self._unread
        self._unread = b""
        return data

    async def aclose(self) -> None:
        self._is_closed = True


class FakeDaemon(AnswerTable):
    def __init__(self, path: Path, answers: dict[str, Answer]) -> None:
        super().__init__(path, answers)
        self._closing = threading.Event()
        self._connections: list[socket.socket] = []
        path.parent.mkdir(parents=True, exist_ok=True)
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(path))
        self._listener.listen(8)
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._threads[0].start()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._closing.set()
        _end(self._listener)
        self._threads[0].join(5)  # it may still be adding a connection and its thread
        for each in self._connections:
            _end(each)
        for thread in self._threads:
            thread.join(5)

    def _accept(self) -> None:
        while not self._closing.is_set():
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            self._connections.append(connection)
            thread = threading.Thread(target=self._serve, args=(connection,), daemon=True)
            self._threads.append(thread)
            thread.start()

    def _serve(self, connection: socket.socket) -> None:
        try:
            with connection, connection.makefile("rb") as stream:
                while message := _read(stream.read):
                    if not self._reply(connection, self.answer_to(message)):
                        return
        except OSError:
            return

    def _reply(self, connection: socket.socket, answer: Answer) -> bool:
        """Returns False if the connection must be closed."""
        if answer is SILENCE:
            self._closing.wait()
            return False
        match answer:
            case Raw(data):
                connection.sendall(data)
                return False
            case Stream(replies, ends):
                return self._stream(connection, replies, ends)
            case _:
                connection.sendall(_encode(answer))
        return True

    def _stream(
        self,
        connection: socket.socket,
        replies: Iterable[Parameters | threading.Event | Error],
        ends: bool,
    ) -> bool:
        for reply in replies:
            if isinstance(reply, threading.Event):
                assert reply.wait(20), "the test never let the stream go on"
            elif isinstance(reply, Error):
                connection.sendall(_encode(reply))
            else:
                connection.sendall(_encode(reply, continues=True))
        if not ends:
            self._closing.wait()
        return False


def _end(sock: socket.socket) -> None:
    with suppress(OSError):  # it has ended already
        sock.shutdown(socket.SHUT_RDWR)
    sock.close()


def _encode(reply: Parameters | Error, **flags: bool) -> bytes:
    """Return a reply as a Varlink message."""
    if isinstance(reply, Error):
        message = {"error": reply.name, "parameters": dict(reply.parameters)}
    else:
        message = {"parameters": reply, **flags}
    return json.dumps(message).encode() + b"\0"


def _read(read: Callable[[int], bytes]) -> bytes:
    """Read one message without its NUL. Returns nothing at the end."""
    message = bytearray()
    while (byte := read(1)) not in {b"", b"\0"}:
        message += byte
    return bytes(message)
