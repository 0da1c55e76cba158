"""The requests that a node must refuse from a caller that is not a member."""

from __future__ import annotations

from raftd.node.peers.peers import AnyMessage
from raftd.raft.changes import RemoveMember
from raftd.raft.messages import (
    AppendEntriesRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raftd.state_machine.kv import commands
from raftd.state_machine.state_machine import Command, encode_command
from raftd.wire.client_messages import (
    DrainRequest,
    FetchRequest,
    ForwardRequest,
    MembersRequest,
    ReadIndexRequest,
    ReportRequest,
    TransferRequest,
)

LATER = (1 << 40).to_bytes(8, "big") + b"stranger"


def questions() -> list[AnyMessage]:
    put = commands.encode(commands.Put(b"greeting", b"owned by a stranger"))
    return [
        ReportRequest(),
        FetchRequest("", 0, 1 << 20),
        ReadIndexRequest(1000),
        ForwardRequest(1, 1, 1, (encode_command(Command(bytes(8), 0, "n1", put)),)),
        DrainRequest(True, True, 1000),
        TransferRequest(None, 1000),
        MembersRequest(RemoveMember("n1"), False, True, 1000),
        RequestVoteRequest(100, 10**6, 99, 1, leadership_transfer=True),
        TimeoutNowRequest(100, 2),
        AppendEntriesRequest(100, 0, 0, 0, 3),
    ]
