"""What switches debug logging on, and what a blocked log drops."""

from __future__ import annotations

import pytest

from raftd.journal.levels import LEVELS
from tests.raftd.ha.base.recording_log import RecordingLog, flag

__all__ = ["flag"]


def test_the_flag_file_applies_immediately_and_a_topic_logs_only_changes(flag):
    journal = RecordingLog()
    for _ in range(2):
        journal.debug("b\n<0>c", "topic")
        flag.touch()
        for line in ("b\n<0>c", "a", "a", "b\n<0>c"):
            journal.debug(line, "topic")
        flag.unlink()
    assert journal.lines == [r"<7>b\x0a<0>c", "<7>a", r"<7>b\x0a<0>c"] * 2


@pytest.mark.parametrize(
    "spec, priorities",
    [
        *((name, "77" * (level <= LEVELS["debug"])) for name, level in LEVELS.items()),
        ("", ""),
        ("raft=info, DEBUG", "77"),
        ("info,raft=debug", ""),
        *((each, "4") for each in ("loud", "agent=debug", "debug,info", "\udcff", ",")),
    ],
)
def test_raftd_log_sets_the_level_and_an_invalid_value_causes_one_warning(
    flag, monkeypatch, spec, priorities
):
    monkeypatch.setenv("RAFTD_LOG", spec)
    journal = RecordingLog()
    journal.debug("a")
    journal.debug("a")
    assert "".join(line[1] for line in journal.lines) == priorities


def test_a_blocked_log_drops_debug_lines_first(flag):
    flag.touch()
    journal = RecordingLog()
    journal.is_blocked = True
    for _ in range(99):
        for _ in range(300):
            journal.debug("detail")
        journal.write("important")
    journal.is_blocked = False
    journal.write("important")
    assert (journal.lines.count("important"), journal.lines.count("<7>detail")) == (100, 100)
    assert "<4>dropped 200 messages: the log was blocked" in journal.lines
