"""`CommandConnection`: the state of one raftctl invocation."""

from __future__ import annotations

from raftctl.output.printer import Printer
from raftd.ha.cluster.connection import NodeConnection


class CommandConnection(NodeConnection):
    """A connection that also has the command's output format and printer."""

    def __init__(self) -> None:
        super().__init__()
        self.output = "table"
        self.printer = Printer()

    @property
    def json(self) -> bool:
        return self.output == "json"
