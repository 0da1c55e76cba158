"""A command on its way through the log, and the future of the state machine's result."""

from __future__ import annotations

from raftd.scheduler.future import Future


class Proposal(Future[bytes]):
    """A pending write. It fails with NoQuorum if the command was certainly not applied, and with
    OutcomeUnknown if that cannot be determined. raftd.errors has the other errors."""

    __slots__ = ("began", "bytes_before", "deadline", "id", "payload")

    def __init__(
        self, id_: bytes, payload: bytes, began: float, timeout: float, bytes_before: int
    ) -> None:
        """`began` is in trio's seconds. `bytes_before` is the size of all earlier proposals."""
        super().__init__()
        self.id = id_
        self.payload = payload
        self.began = began
        self.deadline = began + timeout
        self.bytes_before = bytes_before
