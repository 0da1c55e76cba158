"""Records for the journal, their fields, and the catalog that explains the events."""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.journal import events, levels
from raftd.journal.events import MESSAGE_IDS, Journal, fields
from tests.support.paths import REPOSITORY


@pytest.fixture
def receiver(tmp_path: Path) -> Iterator[socket.socket]:
    """A socket like that of systemd-journald."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "socket"))
        receiver.setblocking(False)
        yield receiver


@pytest.fixture
def sender(receiver: socket.socket) -> Iterator[Journal]:
    sender = Journal("node1", receiver.getsockname())
    yield sender
    sender.close()


def entry(receiver: socket.socket) -> dict[str, str]:
    """Receive and decode one datagram (systemd.io/JOURNAL_NATIVE_PROTOCOL)."""
    data, found = receiver.recv(1 << 20), {}
    while data:
        line, _, data = data.partition(b"\n")
        key, separator, value = line.partition(b"=")
        if not separator:
            size = int.from_bytes(data[:8], "little")
            value, data = data[8 : 8 + size], data[8 + size + 1 :]
        found[key.decode()] = value.decode()
    return found


def record(extra: dict[str, object] | None = None) -> logging.LogRecord:
    return logging.getLogger("raftd.raft").makeRecord(
        "raftd.raft", logging.WARNING, "raft.py", 7, "node1 leads", (), None, "lead", extra
    )


def test_a_record_has_message_priority_and_fields(sender: Journal, receiver: socket.socket) -> None:
    about = fields("leader-changed", term=3, index=17, peer="node2")
    assert sender.send(record(about), "raft: node1 leads")
    assert entry(receiver) == {
        "MESSAGE": "raft: node1 leads",
        "PRIORITY": "4",
        "SYSLOG_IDENTIFIER": "raftd",
        "MESSAGE_ID": MESSAGE_IDS["leader-changed"],
        "RAFTD_NODE": "node1",
        "RAFTD_MODULE": "raft",
        "RAFTD_TERM": "3",
        "RAFTD_INDEX": "17",
        "RAFTD_PEER": "node2",
        "CODE_FILE": "raft.py",
        "CODE_LINE": "7",
        "CODE_FUNC": "lead",
    }


def test_fields_without_a_value_are_left_out(sender: Journal, receiver: socket.socket) -> None:
    assert sender.send(record(), "x")
    assert not {"MESSAGE_ID", "RAFTD_TERM", "RAFTD_INDEX", "RAFTD_PEER"} & entry(receiver).keys()
    assert sender.send(record(fields(index=0)), "x")
    assert entry(receiver)["RAFTD_INDEX"] == "0", "zero is an index"


def test_a_text_with_several_lines_is_one_field(sender: Journal, receiver: socket.socket) -> None:
    assert sender.send(record(), "one\nPRIORITY=0\nthree=")
    found = entry(receiver)
    assert (found["MESSAGE"], found["PRIORITY"]) == ("one\nPRIORITY=0\nthree=", "4")


def test_a_record_that_the_journal_cannot_take_is_reported(
    sender: Journal, receiver: socket.socket
) -> None:
    assert not sender.send(record(), "x" * (8 << 20))
    Path(receiver.getsockname()).unlink()
    assert not sender.send(record(), "x")


def test_a_full_journal_does_not_block(sender: Journal, receiver: socket.socket) -> None:
    for _ in range(100_000):
        if not sender.send(record(), "x" * 1000):
            return
    pytest.fail("it never was full")


def test_lines_go_to_stderr_only_if_there_is_no_journal(
    receiver: socket.socket, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(events, "SOCKET", receiver.getsockname())
    status, top = os.fstat(2), logging.getLogger("raftd")
    before, top.handlers = top.handlers, []
    try:
        levels.configure("info", {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}, node="n1")
        logging.getLogger("raftd.state").warning("said\x1b[2J", extra=fields("disk-full"))
        found = entry(receiver)
        assert (found["MESSAGE"], found["RAFTD_NODE"]) == (r"state: said\x1b[2J", "n1")
        assert found["MESSAGE_ID"] == MESSAGE_IDS["disk-full"]
        assert capsys.readouterr().err == ""
        Path(receiver.getsockname()).unlink()
        logging.getLogger("raftd.state").warning("said")
        assert capsys.readouterr().err == "<4>state: said\n"
    finally:
        for handler in top.handlers:
            handler.close()
        top.handlers = before


def test_an_unknown_event_fails_an_assertion() -> None:
    with pytest.raises(AssertionError, match="leader-chnaged"):
        fields("leader-chnaged")


def test_the_catalog_explains_each_event_once() -> None:
    catalog = (REPOSITORY / "packaging" / "raftd.catalog").read_text()
    assert re.findall(r"^-- (\S+)$", catalog, re.MULTILINE) == list(MESSAGE_IDS.values())
    for text in catalog.split("\n-- ")[1:]:
        assert re.match(r"[0-9a-f]{32}\nSubject: .+\nDefined-By: raftd\nDocumentation: ", text)
    assert set(re.findall(r"@(\w+)@", catalog)) <= {
        f"RAFTD_{x}" for x in ("NODE", "TERM", "PEER", "INDEX")
    }


def test_each_event_is_used_in_the_code() -> None:
    source = "".join(
        path.read_text()
        for path in (REPOSITORY / "raftd").rglob("*.py")
        if path.parent.name != "journal"
    )
    assert [event for event in MESSAGE_IDS if f'"{event}"' not in source] == []
