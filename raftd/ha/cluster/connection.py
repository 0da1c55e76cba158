"""`NodeConnection`: a program's connection to the local node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeVar

from raftd.client.blocking import BlockingConnection
from raftd.client.call import Call
from raftd.client.errors import CallError
from raftd.client.protocol import daemon_timeout_ms
from raftd.client.refusals import explain
from raftd.ha.cluster import discovery
from raftd.ha.cluster.call_errors import as_failure

T = TypeVar("T")

DEFAULT_TIMEOUT = 5.0


class NodeConnection:
    """Holds the choice of the node, the timeout and the connection, which is opened on demand.

    Methods that call the daemon raise only Failure.
    """

    def __init__(self) -> None:
        self.node: str | None = None
        self.socket: str | None = None
        self.timeout: float | None = None
        """The value of --timeout in seconds, or None if the option was not given."""
        self._connection: BlockingConnection | None = None

    @property
    def seconds(self) -> float:
        return DEFAULT_TIMEOUT if self.timeout is None else self.timeout

    @property
    def timeout_ms(self) -> int:
        """The timeout to pass to the daemon."""
        return daemon_timeout_ms(self.seconds)

    def do(self, call: Call[T]) -> T:
        """Make a call once, and return its result."""
        with as_failure(changes=call.changes):
            try:
                reply = self._connected().call(call.method, call.within(self.seconds))
            except CallError as error:
                return call.refused(_for_call(call, error))
        with as_failure():
            return call.answer(reply)

    def stream(self, call: Call[T]) -> Iterator[T]:
        """Yield the results of a call with several replies, and wait indefinitely for each."""
        with as_failure():
            try:
                for reply in self._connected().stream(call.method, call.parameters):
                    yield call.answer(reply)
            except CallError as error:
                raise explain(_for_call(call, error), call.method) from None

    def close(self) -> None:
        """Close the connection. The next call reconnects."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _connected(self) -> BlockingConnection:
        if self._connection is None:
            path = discovery.find(self.node, self.socket)
            self._connection = BlockingConnection(path, self.seconds)
        return self._connection


def _for_call(call: Call[Any], error: CallError) -> CallError:
    """Report an unknown outcome as a missing quorum if the call changes nothing."""
    interface, _, name = error.name.rpartition(".")
    if name == "OutcomeUnknown" and not call.changes:
        return CallError(f"{interface}.NoQuorum", error.parameters)
    return error
