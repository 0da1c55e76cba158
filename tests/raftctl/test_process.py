"""raftctl as a separate process: pipes, signals, a pseudo terminal, and what it imports."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import select
import signal
import struct
import subprocess
import sys
import termios
import threading
from collections.abc import Iterator

import pytest

from tests.raftctl.screen import Screen
from tests.support import canned
from tests.support.fake_daemon import SILENCE, FakeDaemon, Stream
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.system

_RAFTCTL = [sys.executable, "-m", "raftctl"]


def _environment(daemon: FakeDaemon, **more: str) -> dict[str, str]:
    return os.environ | {"RAFTD_SOCKET": str(daemon.path), "TERM": "xterm", "TZ": "UTC"} | more


def _run(daemon: FakeDaemon, command: str, **more: str) -> subprocess.CompletedProcess[bytes]:
    """Run a shell command in which `raftctl` is the one of this tree."""
    script = f'raftctl() {{ "{sys.executable}" -m raftctl "$@"; }}; set -o pipefail; {command}'
    return subprocess.run(
        ["bash", "-c", script],
        capture_output=True,
        env=_environment(daemon, **more),
        cwd=REPOSITORY,
        timeout=30,
        check=False,
    )


def _takes_ctrl_c() -> None:
    """Restore Ctrl-C, because a shell makes its background processes ignore it."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


def _at_a_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    _takes_ctrl_c()


class Terminal:
    """Runs raftctl in a pseudo terminal with 80 columns."""

    def __init__(self, daemon: FakeDaemon, *words: str, rows: int = 24, **more: str) -> None:
        self._master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, 80, 0, 0))
        self.process = subprocess.Popen(
            [*_RAFTCTL, *words],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env=_environment(daemon, **more),
            cwd=REPOSITORY,
            start_new_session=True,
            preexec_fn=_at_a_terminal,  # noqa: PLW1509
        )
        os.close(slave)
        self.screen = Screen(80, rows)
        self.output = ""
        self._rest = b""

    def wait_for(self, line: str) -> None:
        """Read until a line on the screen starts with `line`. Spaces do not count."""
        while not any(" ".join(each.split()).startswith(line) for each in self.screen.lines):
            assert self._read(), f"{line!r} never came, but {self.screen.lines}"

    def _read(self) -> bool:
        """Returns False at the end."""
        assert select.select([self._master], [], [], 20)[0], f"no end: {self.screen.lines}"
        try:
            data = os.read(self._master, 4096)
        except OSError:  # Linux: EIO when the other side is closed
            data = b""
        whole = self._rest + data
        shown = whole.decode(errors="ignore")
        self._rest = whole[len(shown.encode()) :]
        self.output += shown
        self.screen.feed(shown)
        return bool(data)

    def press(self, keys: bytes) -> None:
        os.write(self._master, keys)

    def end(self) -> int:
        while self._read():
            pass
        os.close(self._master)
        return self.process.wait(20)


@pytest.fixture
def big_log(daemon: FakeDaemon) -> Iterator[FakeDaemon]:
    entries = [canned.entry(index) for index in range(1, 5001)]
    daemon.answers["GetLogInfo"] = {"info": canned.log_info(last_index=5000)}
    daemon.answers["ReadLog"] = lambda asked: {
        "entries": entries[asked["first"] - 1 :][: asked["count"]]
    }
    items = [canned.item(b"key%d" % number, b"x" * 500) for number in range(1000)]
    daemon.answers["Range"] = {"items": items, "more": False, "revision": 42}
    daemon.answers["Get"] = {"item": canned.item(b"k", b"line\n" * 100_000)}
    yield daemon


@pytest.mark.parametrize(
    "command",
    ["log tail", "log tail -o json", "kv range", "kv range -o json", "kv get k", "--help"],
)
def test_a_pipe_that_is_closed_early_is_no_failure(big_log: FakeDaemon, command: str) -> None:
    done = _run(big_log, f"raftctl {command} | head -n 1")
    assert done.stdout.count(b"\n") == 1
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize(
    "command", ["status", "kv get k", "kv range -o json", "log tail", "log tail -f", "--help"]
)
def test_a_pipe_that_is_closed_from_the_start_is_no_failure(
    daemon: FakeDaemon, command: str
) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(
        [*_RAFTCTL, *command.split()],
        stdout=writer,
        stderr=subprocess.PIPE,
        env=_environment(daemon),
        cwd=REPOSITORY,
        timeout=30,
        check=False,
    )
    os.close(writer)
    assert (done.returncode, done.stderr) == (0, b"")


def test_following_ends_when_the_pipe_is_closed(daemon: FakeDaemon) -> None:
    """Even if nothing happens in the log, so that it has nothing to print."""
    daemon.answers["ReadLog"] = Stream([{"entries": [canned.entry(1), canned.entry(2)]}])
    done = _run(daemon, "raftctl log tail -f --from 1 -o json | head -n 2")
    assert (done.returncode, done.stdout.count(b"\n"), done.stderr) == (0, 2, b"")


@pytest.mark.parametrize("command", ["status", "kv get app/mode", "--help", "status -o json"])
def test_output_that_cannot_be_written_is_a_failure(daemon: FakeDaemon, command: str) -> None:
    done = _run(daemon, f"raftctl {command} > /dev/full")
    assert done.returncode == 1
    what = b"continue" if command == "--help" else b"write to standard output"
    assert done.stderr == b"raftctl: cannot " + what + b": No space left on device\n"


def test_only_a_closed_standard_output_is_a_failure(daemon: FakeDaemon) -> None:
    done = _run(daemon, "raftctl status >&-")
    assert (done.returncode, done.stderr) == (1, b"raftctl: standard output is closed\n")
    assert _run(daemon, "raftctl kv get app/mode 2>&-").stdout == b"blue"
    assert _run(daemon, "raftctl kv put k - <&-").returncode == 0
    assert daemon.asked("Put")[0]["value"] == ""


def test_bytes_survive_the_shell_in_any_language(daemon: FakeDaemon) -> None:
    for language in ("C", "C.UTF-8", "POSIX"):
        done = _run(daemon, r"raftctl kv put $'k\xff\xc3\xa4' $'v\x80'", LC_ALL=language)
        assert done.returncode == 0, done.stderr
    assert {asked["key"] for asked in daemon.asked("Put")} == {canned.base64(b"k\xff\xc3\xa4")}
    assert {asked["value"] for asked in daemon.asked("Put")} == {canned.base64(b"v\x80")}


def test_characters_that_the_locale_lacks_are_escaped(daemon: FakeDaemon) -> None:
    daemon.answers["ReadLog"] = {"entries": [canned.entry(1, what="世界")]}
    done = _run(daemon, "raftctl log tail", LC_ALL="C", PYTHONCOERCECLOCALE="0", PYTHONUTF8="0")
    assert (done.returncode, done.stderr) == (0, b"")
    assert done.stdout.endswith(b"\\u4e16\\u754c\n")


@pytest.mark.parametrize("command", ["kv get k", "status", "leader transfer"])
def test_ctrl_c_exits_quietly_with_status_130(daemon: FakeDaemon, command: str) -> None:
    asked = threading.Event()

    def answer(_: object) -> object:
        asked.set()
        return SILENCE

    daemon.answers.update(dict.fromkeys(daemon.answers, answer))
    with subprocess.Popen(
        [*_RAFTCTL, *command.split()],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=_environment(daemon),
        cwd=REPOSITORY,
        preexec_fn=_takes_ctrl_c,  # noqa: PLW1509
    ) as process:
        assert asked.wait(20)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=20) == (b"", b"")
    assert process.returncode == 130


_INTERRUPTED_BEFORE_A_STEP = """
import sys
from raftctl.cli import main
from raftd.client import blocking

def run(coroutine, original=blocking.run):
    if coroutine.__name__ == "receive":
        raise KeyboardInterrupt
    return original(coroutine)

blocking.run = run
sys.exit(main(sys.argv[1:]))
"""


def test_ctrl_c_between_two_replies_prints_no_warning(daemon):
    daemon.answers["ReadLog"] = Stream([{"entries": [canned.entry(1)]}])
    ended = subprocess.run(
        [sys.executable, "-c", _INTERRUPTED_BEFORE_A_STEP, "log", "tail", "-f", "--from", "1"],
        env=_environment(daemon),
        cwd=REPOSITORY,
        capture_output=True,
        check=False,
        timeout=60,
    )
    assert (ended.returncode, ended.stderr) == (0, b"")


def test_following_on_a_terminal_redraws_uncommitted_entries(daemon: FakeDaemon) -> None:
    go_on = [threading.Event(), threading.Event()]
    daemon.answers["ReadLog"] = Stream(
        [
            {"entries": [canned.entry(1), canned.entry(2, state="uncommitted")]},
            go_on[0],
            {"entries": [canned.entry(2, state="committed")]},
            go_on[1],
            {"entries": [canned.entry(2), canned.entry(3, state="uncommitted")]},
        ]
    )
    terminal = Terminal(daemon, "log", "tail", "-f", "--from", "1")
    terminal.wait_for("○ 2 7")
    go_on[0].set()
    terminal.wait_for("◐ 2 7")
    go_on[1].set()
    terminal.wait_for("○ 3 7")
    terminal.press(b"\x03")
    assert terminal.end() == 0
    assert [line.split()[:2] for line in terminal.screen.lines[3:6]] == [
        ["●", "1"],
        ["●", "2"],
        ["○", "3"],
    ]


def test_status_on_a_terminal_fits_and_has_colour(daemon: FakeDaemon) -> None:
    daemon.answers["GetStatus"] = {"status": canned.no_quorum()}
    terminal = Terminal(daemon, "status")
    assert terminal.end() == 4
    assert "\x1b[1;31m" in terminal.output
    plain = Terminal(daemon, "status", NO_COLOR="1")
    assert plain.end() == 4
    assert "\x1b" not in plain.output
    assert plain.screen.lines == terminal.screen.lines


def test_get_on_a_terminal_ends_its_line(daemon: FakeDaemon) -> None:
    terminal = Terminal(daemon, "kv", "get", "app/mode")
    assert terminal.end() == 0
    assert terminal.output == "blue\r\n"


_MODULES = """
import json, sys
from raftctl.cli import main
code = main(sys.argv[1:])
print(json.dumps(sorted(sys.modules)), file=sys.stderr)
sys.exit(code)
"""


def _imported(daemon: FakeDaemon, *words: str) -> set[str]:
    done = subprocess.run(
        [sys.executable, "-c", _MODULES, *words],
        env=_environment(daemon),
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return set(json.loads(done.stderr))


@pytest.mark.parametrize(
    "words", ["--version", "status", "status -o json", "kv get k", "kv put k v", "log tail"]
)
def test_each_command_imports_only_what_it_needs(daemon: FakeDaemon, words: str) -> None:
    imported = _imported(daemon, *words.split())
    packages = {name.partition(".")[0] for name in imported}
    assert {"click", "raftctl", "raftd"} <= packages
    slow = {"trio", "pynng", "rich", "platformdirs", "asyncio", "ssl"}
    assert not packages & slow
    if words == "status":  # It must take less than 100 ms.
        assert not imported & {"hashlib", "raftd.client.values"}
    if words.startswith("kv"):  # Scripts run these in loops.
        assert "msgspec" not in packages
    commands = {
        name.split(".")[3] for name in imported if re.match(r"raftctl.commands.\w+\.", name)
    }
    command = words.partition(" ")[0]
    assert commands - {"log_verify", "kv_deleting"} == (
        {command} if command != "--version" else set()
    )


def _complete(daemon: FakeDaemon, line: str) -> list[str]:
    words = line.split(" ")
    done = subprocess.run(
        [sys.executable, "-m", "tests.raftctl.patient"],
        env=_environment(
            daemon,
            _RAFTCTL_COMPLETE="bash_complete",
            COMP_WORDS=line,
            COMP_CWORD=str(len(words) - 1),
        ),
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.stderr == ""
    return [found.partition(",")[2] for found in done.stdout.splitlines() if found]


def test_completion_offers_commands_and_members(daemon: FakeDaemon) -> None:
    assert _complete(daemon, "raftctl stat") == ["status", "state"]
    assert _complete(daemon, "raftctl log ") == ["tail", "show", "info", "verify"]
    assert _complete(daemon, "raftctl leader transfer node") == ["node1", "node2", "node3"]
    assert daemon.asked("GetStatus") == [{"timeout_ms": 400}]
    daemon.answers["GetStatus"] = {}
    assert _complete(daemon, "raftctl leader transfer node") == []
    assert _complete(daemon, "raftctl once --every 20") == ["20s", "20min", "20h", "20d"]
    assert _complete(daemon, "raftctl kv put --ttl 30") == ["30s", "30min", "30h", "30d"]


@pytest.mark.parametrize(
    "line", ["raftctl stat ", "raftctl kv lst ", "raftctl --bogus ", "raftctl -"]
)
def test_completion_after_a_typo_writes_nothing_into_the_prompt(
    daemon: FakeDaemon, line: str
) -> None:
    _complete(daemon, line)


def test_completion_of_keys_goes_to_the_next_slash(daemon: FakeDaemon) -> None:
    found = [b"app/db/a", b"app/db/b", b"app/mode", b"app/\xff", b"app/bell\x07"]
    daemon.answers["Range"] = {
        "items": [canned.item(key, b"", 1) for key in found],
        "more": False,
        "revision": 42,
    }
    assert _complete(daemon, "raftctl kv get app/") == ["app/db/", "app/mode"]
    assert _complete(daemon, "raftctl kv put app/db/") == ["app/db/a", "app/db/b"]
    asked = {"prefix": "YXBwLw==", "limit": 200, "stale": True, "timeout_ms": 400}
    assert daemon.asked("Range")[0] == asked
    daemon.answers["Range"] = {"items": [{}], "more": False, "revision": 42}
    assert _complete(daemon, "raftctl kv get app/") == []


def test_completion_knows_findings_and_mutes(daemon: FakeDaemon) -> None:
    found = [canned.finding("disk-low", "node2", ""), canned.finding("disk-slow", "node3", "")]
    daemon.answers["GetStatus"] = {"status": canned.healthy() | {"findings": found}}
    mute = canned.item(b"raftd/mutes/disk-low/node1", b"")
    daemon.answers["Range"] = {"items": [mute], "more": False, "revision": 42}
    assert _complete(daemon, "raftctl mute no") == ["notify-failed"]
    assert _complete(daemon, "raftctl mute disk-low ") == ["node2"]
    assert _complete(daemon, "raftctl unmute ") == ["disk-low"]
    assert _complete(daemon, "raftctl unmute disk-low ") == ["node1"]


def test_completion_knows_the_jobs(daemon: FakeDaemon) -> None:
    daemon.answers["Range"] = {
        "items": [canned.item(b"raftd/jobs/backup", b"")],
        "more": False,
        "revision": 42,
    }
    for command in ("jobs", "once"):
        assert _complete(daemon, f"raftctl {command} ba") == ["backup"]


def test_after_the_name_of_a_lock_or_job_the_shell_completes_files(daemon: FakeDaemon) -> None:
    for line in (
        "raftctl lock backup ",
        "raftctl lock x -- /us",
        "raftctl once x --every 1h -- ls a",
    ):
        assert _complete(daemon, line) == [line.rpartition(" ")[2]]


def test_completion_scripts_are_printed_for_zsh_and_fish(daemon: FakeDaemon) -> None:
    for shell in ("zsh", "fish"):
        done = _run(daemon, "raftctl", _RAFTCTL_COMPLETE=f"{shell}_source")
        assert (done.returncode, done.stderr) == (0, b"")
        assert b"_RAFTCTL_COMPLETE" in done.stdout
