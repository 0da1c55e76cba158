"""Writes to standard output in a form that suits a terminal, a pipe or a file."""

from __future__ import annotations

import json
import os
import select
import stat
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, ReaderGone

_STYLES = {"good": "32", "bad": "1;31", "strong": "1", "faint": "2", "struck": "2;9"}
_COLUMNS_ELSEWHERE = 80
UNLIMITED = sys.maxsize


class Symbols(NamedTuple):
    """The ellipsis and the symbols for entry states, in characters that the terminal can show."""

    ellipsis: str
    uncommitted: str
    committed: str
    applied: str
    truncated: str


_UNICODE = Symbols("…", "○", "◐", "●", "✗")
_ASCII = Symbols("...", "?", "+", "*", "x")


class Printer:
    """Writes text, JSON or bytes to standard output. Raises ReaderGone, Failure.

    `terminal` is true if the output is a terminal, and `can_redraw` if lines can also be changed
    after they were written. Colors require a terminal that is not dumb, and an unset or empty
    NO_COLOR (https://no-color.org).
    """

    def __init__(self) -> None:
        environment = os.environ
        dumb = environment.get("TERM", "dumb") in {"", "dumb"}
        self.terminal = sys.stdout is not None and sys.stdout.isatty()
        self.can_redraw = self.terminal and not dumb
        self.colours = self.can_redraw and not environment.get("NO_COLOR")
        self.symbols = _UNICODE if self._is_unicode() else _ASCII

    def _is_unicode(self) -> bool:
        if sys.stdout is None or os.environ.get("TERM") == "linux":  # its font lacks the symbols
            return False
        return sys.stdout.encoding.lower().replace("-", "") == "utf8"

    @property
    def columns(self) -> int:
        """The output width. It is unlimited for a pipe or file: programs expect a row per line."""
        return self.size()[0] if self.terminal else UNLIMITED

    def size(self) -> tuple[int, int]:
        """Return the current number of columns and rows."""
        if self.terminal:
            try:
                columns, rows = os.get_terminal_size(sys.stdout.fileno())
            except OSError:
                columns = rows = 0
            if columns > 0:
                return columns, rows
        given = os.environ.get("COLUMNS", "")
        return (int(given) if given.isdecimal() and int(given) else _COLUMNS_ELSEWHERE), 24

    def paint(self, text: str, look: str) -> str:
        """Style `text` if colors are enabled. `look` is good, bad, strong, faint or struck."""
        return f"\x1b[{_STYLES[look]}m{text}\x1b[0m" if self.colours and look else text

    def lines(self, lines: Iterable[str]) -> None:
        self.text("".join(f"{line}\n" for line in lines))

    def text(self, text: str) -> None:
        def write() -> None:
            sys.stdout.write(text)
            if self.terminal:
                sys.stdout.flush()

        _guarded(write)

    def json(self, value: Mapping[str, Any]) -> None:
        """Write one object on one line, in ASCII, so that nothing in it can control a terminal."""
        self.text(json.dumps(value, separators=(",", ":")) + "\n")

    def raw(self, data: bytes) -> None:
        def write() -> None:
            sys.stdout.flush()
            sys.stdout.buffer.write(data)

        _guarded(write)

    def end_with_reader(self) -> None:
        """Make the process exit with status 0 as soon as the reader closes the output pipe.

        Otherwise the process would not notice while it has nothing to print. tail(1) does the same.
        """
        try:
            number = sys.stdout.fileno()
            is_pipe = stat.S_ISFIFO(os.fstat(number).st_mode)
        except (AttributeError, OSError):
            return
        if is_pipe:
            threading.Thread(target=_end_with_reader, args=(number,), daemon=True).start()

    def flush(self) -> None:
        def flush() -> None:
            sys.stdout.flush()  # not passed directly, because sys.stdout may be None

        _guarded(flush)


def _end_with_reader(number: int) -> None:
    poll = select.poll()
    poll.register(number, 0)  # POLLERR is always reported
    poll.poll()
    os._exit(ExitCode.OK)


def _guarded(write: Callable[[], object]) -> None:
    if sys.stdout is None:
        raise Failure("standard output is closed")
    try:
        write()
    except BrokenPipeError:
        raise ReaderGone from None
    except OSError as error:
        raise Failure(f"cannot write to standard output: {error.strerror}") from None
