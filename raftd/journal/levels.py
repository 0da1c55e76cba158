"""Log levels and the format of log lines. `configure` is called at startup and on every reload.

A spec is a level ("info"), levels of modules ("raft=debug,storage=warning"), or both
("warning,raft=debug"). The default is info. Each record is one line on stderr: time, level, module,
message. Under systemd, records go to the journal with additional fields (raftd.journal.events). If
that fails, they go to stderr, where a prefix tells the journal their priority (sd-daemon(3)).
"""

from __future__ import annotations

import difflib
import logging
import os
import re
import sys
from collections.abc import Mapping
from functools import partial

from raftd.journal.background import WRITER
from raftd.journal.events import CRITICAL, PRIORITIES, TRACE, Journal

MODULES = ("raft", "node", "storage", "state", "transport", "varlink", "http", "etcd", "daemon")
EARLIER_MODULES = {"driver": "node", "kv": "state", "admin": "varlink", "server": "daemon"}
"""The module names of the first release, mapped to their current names."""
LEVELS = {
    "trace": TRACE,
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "warn": logging.WARNING,
    "error": logging.ERROR,
}
VARIABLE = "RAFTD_LOG"
_UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


class LogSpecError(ValueError):
    """The spec is invalid; the message says what is wrong and what to write."""


def parse(spec: str) -> dict[str, int]:
    """Return the level of each of MODULES, and the default under "". Raises LogSpecError."""
    default: int | None = None
    levels: dict[str, int] = {}
    for part in spec.split(","):
        module, separator, level = (text.strip() for text in part.rpartition("="))
        if not separator and default is not None:
            raise LogSpecError(
                f"{spec!r} has two default levels; keep one, and use module=level for the others"
            )
        if not separator:
            default = _level(level)
        elif _module(module) in levels:
            raise LogSpecError(f"{spec!r} lists {module} twice; remove one")
        else:
            levels[_module(module)] = _level(level)
    general = logging.INFO if default is None else default
    return {"": general} | {module: levels.get(module, general) for module in MODULES}


def configure(spec: str, environment: Mapping[str, str] = os.environ, *, node: str = "") -> None:
    """Set all levels, and at the first call the format of the lines. Raises LogSpecError.

    If the variable RAFTD_LOG is set and not empty, it replaces `spec`. `node` is the name of the
    node, for the journal.
    """
    override = environment.get(VARIABLE, "")
    try:
        levels = parse(override or spec)
    except LogSpecError as error:
        raise LogSpecError(f"{VARIABLE}: {error}") if override else error from None
    logging.addLevelName(TRACE, "TRACE")
    top = logging.getLogger("raftd")
    if not any(isinstance(handler, _Lines) for handler in top.handlers):
        top.addHandler(_Lines(Journal(node) if _goes_to_journal(environment) else None))
        top.propagate = False
    top.setLevel(levels.pop(""))
    for module, level in levels.items():
        logging.getLogger(f"raftd.{module}").setLevel(level)


def priority(level: int, environment: Mapping[str, str] = os.environ) -> str:
    """Return the prefix that tells the journal the level of a plain line on stderr (sd-daemon(3)).

    The prefix is empty if stderr is not the journal."""
    return f"<{PRIORITIES[level]}>" if _goes_to_journal(environment) else ""


def _level(word: str) -> int:
    try:
        return LEVELS[word.lower()]
    except KeyError:
        raise LogSpecError(f"{word!r} is not a log level; use one of {', '.join(LEVELS)}") from None


def _module(word: str) -> str:
    name = EARLIER_MODULES.get(word.lower(), word.lower())
    if name in MODULES:
        return name
    near = difflib.get_close_matches(name, MODULES, n=1)
    raise LogSpecError(
        f"{word!r} is not a module; did you mean {near[0]}?"
        if near
        else f"{word!r} is not a module; use one of {', '.join(MODULES)}"
    )


def _goes_to_journal(environment: Mapping[str, str]) -> bool:
    """Return whether stderr is the journal: JOURNAL_STREAM is its device:inode, systemd.exec(5)."""
    try:
        status = os.fstat(2)
    except OSError:
        return False
    return environment.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


class _Lines(logging.StreamHandler):  # type: ignore[type-arg]
    """Writes to the journal if there is one, otherwise to the current sys.stderr. Drops lines that
    cannot be written."""

    def __init__(self, journal: Journal | None) -> None:
        super().__init__(sys.stderr)
        self._journal = journal
        self._is_file = os.path.isfile(2)  # noqa: PTH113 - a descriptor
        self._dropped = 0
        self.setFormatter(_OneLine(journal is not None))

    def close(self) -> None:
        if self._journal is not None:
            self._journal.close()
        super().close()

    def emit(self, record: logging.LogRecord) -> None:
        if not WRITER.is_needed(is_file=self._is_file):
            if not self._send(record):
                self.stream = sys.stderr
                super().emit(record)
        # Formatting a traceback reads source files.
        elif WRITER.is_busy or record.exc_info or not self._send(record):
            record.msg = record.getMessage()
            record.args = ()
            if self._dropped:
                record.msg += f" (dropped {self._dropped} earlier messages: the log was blocked)"
            self._dropped = 0 if WRITER.add(partial(self._write, record)) else self._dropped + 1

    def _send(self, record: logging.LogRecord) -> bool:
        return self._journal is not None and self._journal.send(record, _message(record))

    def _write(self, record: logging.LogRecord) -> None:
        """Write in the background. sys.stderr has a lock, for which the exit would have to wait."""
        if not self._send(record):
            os.write(2, f"{self.format(record)}\n".encode())

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - logging's name
        """Ignore write errors, so that the node keeps running if nobody reads stderr."""


class _OneLine(logging.Formatter):
    """One line for each record. The lines of a traceback follow, with the same prefix."""

    default_msec_format = "%s.%03d"

    def __init__(self, journal: bool) -> None:
        super().__init__()
        self._journal = journal

    def format(self, record: logging.LogRecord) -> str:
        module = record.name.removeprefix("raftd.")
        if self._journal:
            head = f"<{PRIORITIES.get(record.levelno, CRITICAL)}>{module}: "
        else:
            head = f"{self.formatTime(record)} {record.levelname.lower():7} {module}: "
        return "\n".join(head + line for line in _message_lines(record))


def _message(record: logging.LogRecord) -> str:
    """Return the text for the journal, which stores level and time itself and allows newlines."""
    return f"{record.name.removeprefix('raftd.')}: " + "\n".join(_message_lines(record))


def _message_lines(record: logging.LogRecord) -> list[str]:
    """Return the lines of the message and its traceback, with unprintable characters escaped."""
    lines = [record.getMessage()]
    if record.exc_info:
        lines += logging.Formatter().formatException(record.exc_info).splitlines()
    return [_UNPRINTABLE.sub(_escape, line) for line in lines]


def _escape(match: re.Match[str]) -> str:
    return ascii(match.group())[1:-1]
