"""`Session`: a program's connection to the local node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, TypeVar

from raftd.client.blocking import BlockingConnection
from raftd.client.calls import Call
from raftd.client.errors import CallError, NoAnswer
from raftd.client.protocol import KV, NODE, daemon_timeout_ms
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import call_errors, discovery

T = TypeVar("T")

DEFAULT_TIMEOUT = 5.0
_PEER_TIMEOUT_MS = 1000
"""How long the node waits for the other members. A member that takes longer counts as down."""


class Session:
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
        """Make a typed call, and return its result."""
        try:
            reply = self.call(call.method, call.within(self.seconds), changes=call.changes)
        except Failure as failure:
            cause = failure.__cause__
            if isinstance(cause, CallError) and cause.name == f"{KV}.NotFound":
                return call.refused(cause)
            raise
        with call_errors.checked_reply():
            return call.answer(reply)

    def call(
        self, method: str, parameters: Mapping[str, Any] | None = None, *, changes: bool = False
    ) -> dict[str, Any]:
        """Return the reply to one call.

        Set `changes` if the call modifies state: a missing reply then means an unknown outcome."""
        connection = self._connected()
        try:
            return connection.call(method, parameters)
        except CallError as error:
            raise call_errors.of_call_error(error, method, changes=changes) from error
        except NoAnswer as error:
            raise call_errors.of_no_answer(error, changes=changes) from error

    def stream(
        self, method: str, parameters: Mapping[str, Any] | None = None
    ) -> Iterator[dict[str, Any]]:
        """Yield the replies to one call. There is no time limit for each of them."""
        connection = self._connected()
        try:
            yield from connection.stream(method, parameters)
        except CallError as error:
            raise call_errors.of_call_error(error, method, changes=False) from error
        except NoAnswer as error:
            raise call_errors.of_no_answer(error, changes=False) from error

    def close(self) -> None:
        """Close the connection. The next call reconnects."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _connected(self) -> BlockingConnection:
        if self._connection is None:
            path = discovery.find(self.node, self.socket)
            try:
                self._connection = BlockingConnection(path, self.seconds)
            except NoAnswer as error:
                raise call_errors.of_no_answer(error, changes=False) from error
        return self._connection


def fetch_status(session: Session) -> dict[str, Any]:
    """Return the cluster status exactly as the node reports it."""
    timeout_ms = min(session.timeout_ms, _PEER_TIMEOUT_MS)
    status = session.call(f"{NODE}.GetStatus", {"timeout_ms": timeout_ms})["status"]
    assert isinstance(status, dict)
    return status
