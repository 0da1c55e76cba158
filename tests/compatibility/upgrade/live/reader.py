"""A program for the modules of the previous release. It reads the messages that tap/ has copied to
`sent`, with all that is nested in them, and prints their kinds. It fails at one that it does not
understand."""

# ruff: noqa: I001 - the current tree lacks some of these modules

from pathlib import Path

import msgspec

from raftd.node.admin.reports import ChangeReport, NodeReport
from raftd.node.events.event import RecordedEvent
from raftd.raft.log import EntryType
from raftd.state_machine import features
from raftd.state_machine.kv import commands
from raftd.state_machine.state_machine import decode_command
from raftd.wire import codec, joining, record


def read_nested(message):
    match type(message).__name__:
        case "AppendEntriesRequest":
            for entry in message.entries:
                if entry.type == EntryType.FEATURES:
                    features.decode(record.payload(entry))
                elif entry.type == EntryType.COMMAND:
                    commands.decode_command(decode_command(record.payload(entry)).body)
        case "ForwardRequest":
            for each in message.commands:
                commands.decode_command(decode_command(each).body)
        case "ReportResponse" if message.events:
            msgspec.msgpack.decode(message.events, type=tuple[RecordedEvent, ...])
        case "ReportResponse" if message.report:  # only newer nodes ask for anything else
            msgspec.msgpack.decode(message.report, type=NodeReport)
        case "MembersResponse":
            msgspec.msgpack.decode(message.report, type=ChangeReport)


kinds = set()
for line in Path("sent").read_text().split("\n")[:-1]:
    kind, _, text = line.partition(" ")
    data = bytes.fromhex(text)
    message = codec.decode(data).message if kind == "member" else joining.decode(data)
    assert message is not None, data
    read_nested(message)
    kinds.add(type(message).__name__)
print(*kinds)
