"""`raftctl log tail -f`: how the states of entries change, on a terminal and in a pipe."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from raftctl.output.live_log import LiveLog
from raftctl.output.log_view import EntryLines
from raftctl.output.printer import Printer
from raftd.reports import LogEntry
from tests.raftctl.conftest import Raftctl
from tests.raftctl.screen import Screen
from tests.support import canned
from tests.support.canned import entry
from tests.support.fake_daemon import FakeDaemon, Stream

Show = Callable[..., None]


class Terminal(Printer):
    """A printer that writes to a `Screen`."""

    def __init__(self, screen: Screen) -> None:
        super().__init__()
        self.screen = screen
        self.terminal = self.can_redraw = self.colours = True

    def size(self) -> tuple[int, int]:
        return self.screen.columns, self.screen.rows

    def text(self, text: str) -> None:
        self.screen.feed(text)


@pytest.fixture
def screen() -> Screen:
    return Screen(80, 8)


@pytest.fixture
def live(screen: Screen) -> LiveLog:
    printer = Terminal(screen)
    return LiveLog(printer, EntryLines(printer))


def _marks(screen: Screen) -> list[str]:
    """The mark, index and term of each line with an entry."""
    found = []
    for line in screen.lines:
        words = line.strip("~").split()
        if len(words) > 3:
            struck = "~" if line.startswith("~") else ""
            found.append(f"{struck}{words[0]}{words[1]}/{words[2]}")
    return found


def _entries(*states: str, first: int = 1, term: int = 7) -> list[Any]:
    names = {"○": "uncommitted", "◐": "committed", "●": "applied", "✗": "truncated"}
    return [
        entry(number, state=names[state], term=term) for number, state in enumerate(states, first)
    ]


def _show(live: LiveLog, entries: list[Any]) -> None:
    live.show(msgspec.convert(entries, list[LogEntry]))


def test_each_entry_keeps_its_line(screen: Screen, live: LiveLog) -> None:
    _show(live, _entries("●", "○", "○"))
    assert _marks(screen) == ["●1/7", "○2/7", "○3/7"]
    _show(live, _entries("◐", "◐", "○", first=2))
    assert _marks(screen) == ["●1/7", "◐2/7", "◐3/7", "○4/7"]
    _show(live, _entries("●", "●", "●", first=2))
    assert _marks(screen) == ["●1/7", "●2/7", "●3/7", "●4/7"]
    assert screen.lines[0] == "2025-11-23 (UTC)"
    assert screen.lines[-1] == "", "the cursor stands below"


def test_truncated_entries_are_struck_out_and_their_index_comes_again(
    screen: Screen, live: LiveLog
) -> None:
    _show(live, _entries("●", "○", "○"))
    _show(live, _entries("✗", "✗", first=2))
    _show(live, _entries("○", first=2, term=8))
    _show(live, _entries("●", first=2, term=8))
    assert _marks(screen) == ["●1/7", "~✗2/7", "~✗3/7", "●2/8"]


def test_unchanged_entries_are_not_drawn_again(screen: Screen, live: LiveLog) -> None:
    _show(live, _entries("●"))
    before = list(screen.lines)
    _show(live, _entries("●"))
    assert screen.lines == before


def test_entries_that_have_scrolled_away_are_printed_again_when_they_are_final(
    screen: Screen, live: LiveLog
) -> None:
    _show(live, _entries(*"○" * 20))
    assert _marks(screen) == [f"○{index}/7" for index in range(14, 21)]
    _show(live, _entries("◐"))
    assert _marks(screen) == [f"○{index}/7" for index in range(14, 21)]
    _show(live, _entries("●"))
    assert _marks(screen)[-2:] == ["○20/7", "●1/7"]
    _show(live, _entries("✗", first=2))
    assert _marks(screen)[-2:] == ["●1/7", "~✗2/7"]


def test_the_uppermost_line_can_still_be_redrawn(screen: Screen, live: LiveLog) -> None:
    _show(live, _entries(*"○" * 20))
    _show(live, _entries("●", first=14))
    assert _marks(screen)[0] == "●14/7"
    assert len(_marks(screen)) == 7
    _show(live, _entries("●", first=13))
    assert _marks(screen)[-1] == "●13/7"


def test_lines_from_before_a_resize_are_not_redrawn(screen: Screen, live: LiveLog) -> None:
    _show(live, _entries("○", "○"))
    screen.columns, screen.rows = 60, 5
    _show(live, _entries("●", "○"))
    assert _marks(screen) == ["○1/7", "○2/7", "●1/7"]
    _show(live, _entries("○", first=3))
    _show(live, _entries("●", first=3))
    assert _marks(screen)[-1] == "●3/7"


def test_lines_never_wrap(screen: Screen, live: LiveLog) -> None:
    _show(live, [entry(1, what="世界" * 80), entry(10**12, what="x" * 200, node="n" * 63)])
    assert all(len(line) < 80 for line in screen.lines)


def test_a_new_day_has_its_date(screen: Screen, live: LiveLog) -> None:
    _show(live, [entry(1), entry(2, time_ms=canned.LEADER_SINCE_MS + 86_400_000)])
    _show(live, [entry(1, state="committed")])
    assert [line[:10].strip() for line in screen.lines] == [
        "2025-11-23",
        "◐     1",
        "2025-11-24",
        "●     2",
        "",
    ]


def _following(*replies: list[Any]) -> Callable[[dict[str, Any]], Any]:
    """The answer of a log with two entries. Followers get `replies`."""

    def answer(asked: dict[str, Any]) -> Any:
        if asked.get("follow"):
            return Stream([{"entries": entries} for entries in replies], ends=True)
        return {"entries": _entries("●", "○")[asked["first"] - 1 :][: asked["count"]]}

    return answer


def test_in_a_pipe_each_change_is_a_line(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["GetLogInfo"] = {"info": canned.log_info(last_index=2)}
    daemon.answers["ReadLog"] = _following(
        _entries("●", "○"), _entries("◐", first=2), _entries("✗", first=2)
    )
    result = raftctl("log", "tail", "-f", "-n", "2")
    rows = [line.split() for line in result.text.splitlines()]
    assert [(row[0], row[3]) for row in rows] == [
        ("INDEX", "STATE"),
        ("1", "applied"),
        ("2", "uncommitted"),
        ("2", "committed"),
        ("2", "truncated"),
    ]
    assert daemon.asked("ReadLog")[-1] == {"follow": True, "first": 1}


def test_checks_of_the_state_are_followed_on_request_only(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    daemon.answers["GetLogInfo"] = {"info": canned.log_info(last_index=2)}
    check = entry(3, kind="check")
    daemon.answers["ReadLog"] = _following(_entries("●", "●"), [check], [check, entry(4)])
    for words, shown in (((), [1, 2, 4]), (("--all",), [1, 2, 3, 3, 4])):
        result = raftctl("log", "tail", "-f", "-o", "json", *words)
        assert [json.loads(line)["index"] for line in result.text.splitlines()] == shown
        assert "resume with `raftctl log tail -f --from 4`" in result.err


def test_when_the_daemon_goes_away_it_says_how_to_go_on(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    daemon.answers["GetLogInfo"] = {"info": canned.log_info(last_index=2)}
    daemon.answers["ReadLog"] = _following(_entries("●", "●"))
    result = raftctl("log", "tail", "-f", "-o", "json")
    assert [json.loads(line)["index"] for line in result.text.splitlines()] == [1, 2]
    assert result.code == 3
    assert result.err == (
        f"raftctl: no raftd at {daemon.path}: it closed the connection before responding; "
        "when it is back, resume with `raftctl log tail -f --from 2`\n"
    )


def test_following_starts_at_the_given_index(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["ReadLog"] = Stream([], ends=True)
    daemon.answers["GetLogInfo"] = {"info": canned.log_info(first_index=4)}
    assert raftctl("log", "tail", "-f", "--from", "3").code == 5
    assert raftctl("log", "tail", "-f", "--from", "9").code == 3, "it waits for entry 9"
    assert daemon.asked("ReadLog") == [{"follow": True, "first": 9}]
    assert raftctl("log", "tail", "-f", "--from", "4", "-n", "2").code == 2


def test_following_with_0_lines_shows_only_new_entries(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    daemon.answers["ReadLog"] = Stream([], ends=True)
    raftctl("log", "tail", "-f", "-n", "0")
    assert daemon.asked("ReadLog") == [{"follow": True, "first": 7}]


@pytest.mark.parametrize(("first", "warns"), [("7", False), ("8", True)])
def test_following_warns_of_a_start_beyond_the_log(daemon, raftctl, first, warns) -> None:
    daemon.answers["ReadLog"] = Stream([], ends=True)
    result = raftctl("log", "tail", "-f", "--from", first)
    assert (f"waiting for entry {first}, but this node's log ends at 6" in result.err) == warns
