"""io.raftd.Node: status, the log in one or many replies, and who may change things."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import msgspec

from raftd import __version__
from raftd.api.base.access import Caller
from raftd.varlink import message
from raftd.varlink.handlers.call import Call, Reply
from raftd.varlink.protocol import CallError
from tests.raftd.varlink.fake_node import FakeNode
from tests.raftd.varlink.handler_calls import ROOT, Socket, checked, invalid, refused

# io.raftd.Node


async def test_the_status_the_version_and_log_entries_are_returned(
    socket: Socket, node: FakeNode
) -> None:
    node.append()
    node.append("command", uid=5, what="put a")
    status = (await socket.call("Node.GetStatus"))["status"]
    assert (status["leader"], status["must_not_stop"]) == ("node1", ["node1"])
    assert [member["reachable"] for member in status["members"]] == [True, False]
    ids = {"cluster_id": "c1", "node_id": "1d"}
    assert await socket.call("Node.GetVersion") == {"version": __version__, "node": "node1", **ids}
    assert (await socket.call("Node.GetLogInfo"))["info"]["last_index"] == 2
    found = await socket.call("Node.GetLogEntry", index=2)
    assert found["entry"]["what"] == "put a"
    assert found["payload"] == "cGF5bG9hZCD/"
    answer = await refused(socket, "Node.GetLogEntry", index=3)
    assert answer == ("Node.NoSuchEntry", {"index": 3, "first_index": 1, "last_index": 2})


async def test_a_verification_reports_its_progress_only_to_a_stream(socket: Socket) -> None:
    result = await socket.call("Node.VerifyLog")
    assert result["verification"]["damage"][0]["file"] == "/data/wal/1.seg"
    progress = []

    async def send(reply):
        progress.append(checked("io.raftd.Node.VerifyLog", reply))

    assert await socket.call("Node.VerifyLog", Call(Caller(4242), send=send)) == result
    assert progress == [{"done_bytes": 1024, "total_bytes": 4096}]


async def indexes(socket: Socket, **parameters: Any) -> list[int]:
    reply = await socket.call("Node.ReadLog", **parameters)
    return [entry["index"] for entry in reply["entries"]]


async def test_read_log_in_one_reply(socket: Socket, node: FakeNode) -> None:
    assert await indexes(socket) == []
    for _ in range(2500):
        node.append()
    assert await indexes(socket) == list(range(2401, 2501))
    assert await indexes(socket, count=2) == [2499, 2500]
    assert await indexes(socket, first=1, count=3) == [1, 2, 3]
    assert await indexes(socket, first=2499, count=10) == [2499, 2500]
    assert await indexes(socket, first=2501) == []
    assert await indexes(socket, count=0) == []
    assert await indexes(socket, count=10_000) == list(range(1, 2501))
    assert await indexes(socket, first=2**63 - 1, count=10_000) == []
    assert await refused(socket, "Node.ReadLog", count=10_001) == invalid("count")
    assert await refused(socket, "Node.ReadLog", count=-1) == invalid("count")
    assert await refused(socket, "Node.ReadLog", first=0) == invalid("first")


async def test_read_log_in_many_replies(socket: Socket, node: FakeNode) -> None:
    for _ in range(2500):
        node.append()
    parts: list[list[int]] = []

    async def send(
        reply: Reply, *, patience: float | None = None, files: Sequence[int] = ()
    ) -> None:
        checked("io.raftd.Node.ReadLog", msgspec.to_builtins(reply))
        entries: Any = reply["entries"]
        parts.append([entry.index for entry in entries])

    call = Call(Caller(4242), send=send)
    last = await indexes_of(socket, call, count=20_000)
    assert [len(part) for part in parts] == [1000, 1000]
    assert [*parts[0], *parts[1], *last] == list(range(1, 2501))
    parts.clear()
    assert await indexes_of(socket, call, first=2000, count=1) == [2000]
    assert parts == []


async def indexes_of(socket: Socket, call: Call, **parameters: Any) -> list[int]:
    reply = await socket.call("Node.ReadLog", call, **parameters)
    return [entry["index"] for entry in reply["entries"]]


async def test_following_the_log_requires_a_streaming_call(socket: Socket) -> None:
    answer = await refused(socket, "Node.ReadLog", follow=True)
    assert answer == ("org.varlink.service.ExpectedMore", {})


async def test_only_root_and_the_daemons_user_may_change_things(
    socket: Socket, node: FakeNode
) -> None:
    denied: tuple[str, dict[str, Any]] = ("org.varlink.service.PermissionDenied", {})
    assert await refused(socket, "Node.TransferLeadership", name="node2") == denied
    assert await refused(socket, "Node.Reload") == denied
    assert (node.targets, socket.reloads) == ([], 0)
    transferred = await socket.call("Node.TransferLeadership", ROOT, name="node2")
    assert transferred == {"leader": "node2"}
    assert await socket.call("Node.TransferLeadership", ROOT) == {"leader": "node2"}
    assert await socket.call("Node.Reload", ROOT) == {}
    assert (node.targets, socket.reloads) == (["node2", None], 1)


async def test_a_transfer_to_an_unknown_member_is_refused(socket: Socket) -> None:
    answer = await refused(socket, "Node.TransferLeadership", ROOT, name="node9")
    assert answer == ("Node.NoSuchMember", {"name": "node9"})


async def test_a_reload_that_fails_says_why(socket: Socket) -> None:
    socket.reload_failure = ValueError("raftd.toml: log: no such level")
    answer = await refused(socket, "Node.Reload", ROOT)
    assert answer == ("Node.Refused", {"reason": "raftd.toml: log: no such level"})


def test_a_reason_that_is_not_utf8_is_sent_with_question_marks() -> None:
    error = CallError("io.raftd.Node.Refused", {"reason": "cannot read /etc/\udcff.toml"})
    reply = json.loads(message.encode_error(error).removesuffix(b"\0"))
    assert reply["parameters"] == {"reason": "cannot read /etc/?.toml"}
