"""Shared helpers of the offline commands: privileges, exit statuses, confirmation and output."""

from __future__ import annotations

import os
import pwd
import sqlite3
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO

import click

from raftd.config import say
from raftd.exit_status import ExitStatus
from raftd.offline.repair import Irreparable
from raftd.offline.stopped import Stopped
from raftd.setup import failures
from raftd.state_machine import database
from raftd.state_machine.features import NotSupported
from raftd.state_machine.state_hash import Diverged
from raftd.storage import set_aside
from raftd.storage.backup import InvalidBackup
from raftd.storage.disk import DirectoryMismatch, RealFiles, StorageError
from raftd.storage.errors import EXIT_STATUSES

PLAN_HASH = click.option(
    "--yes",
    "digest",
    metavar="HASH",
    help="Confirm the plan that has this hash. Default: prompt for the hash.",
)
_NO_GROUP = 65534


def become_owner_of(directory: Path) -> None:
    """If running as root, drop privileges and continue as the owner of `directory`.

    The owner could have planted symbolic links to root's files there, or files that exploit a bug
    in their parser. Open any files that only root can read before this call. `directory` must not
    contain symbolic links. The owner is the first user other than root who owns the directory or
    one of its parents. If root owns all of them, nothing changes.
    """
    if os.geteuid() != 0:
        return
    nearest_first = [directory, *directory.parents]
    owners = [path.lstat().st_uid for path in nearest_first if os.path.lexists(path)]
    owner = next((uid for uid in owners if uid != 0), 0)
    if owner == 0:
        return
    try:
        user = pwd.getpwuid(owner)
        name = user.pw_name
        group = user.pw_gid
        os.initgroups(name, group)
    except KeyError:
        name = str(owner)
        group = _NO_GROUP
        os.setgroups([])
    os.setgid(group)
    os.setuid(owner)
    try:
        os.scandir(directory).close()
    except PermissionError:
        say.fail(
            f"{directory}: permission denied: user {name} owns this directory or a parent, so raftd"
            f" opens it as {name} instead of root; move it elsewhere, for example to /var/tmp",
            ExitStatus.USAGE,
        )
    except OSError:
        pass  # the caller uses the directory next, and reports the same error


_STATUSES = EXIT_STATUSES | dict.fromkeys(
    (Irreparable, InvalidBackup, Diverged, NotSupported), ExitStatus.DAMAGED
)


@contextmanager
def exit_statuses() -> Iterator[None]:
    """Print expected errors as one line, and exit with the documented status."""
    with failures.exit_statuses():
        try:
            yield
        except (StorageError, InvalidBackup, Diverged, NotSupported) as error:
            say.fail(str(error), _STATUSES.get(type(error), ExitStatus.FAILED))


def open_input(file: Path) -> BinaryIO:
    """Open a file given on the command line for reading, or exit with an error."""
    try:
        return file.open("rb")
    except OSError as error:
        say.fail(f"cannot read {file}: {error.strerror or error}", ExitStatus.USAGE)


def reject_stdout(file: Path | None) -> None:
    """Exit if an output file is "-", because a pipeline would receive only the messages."""
    if str(file) == "-":
        say.fail("this command cannot write to standard output; specify a file", ExitStatus.USAGE)


def confirm_plan(digest: str, given: str | None, command: str) -> None:
    """Exit unless the user confirms the plan by its hash, either with --yes (`given`) or at a
    prompt."""
    if given is None and sys.stdin.isatty():
        given = click.prompt(f"Type {digest} to confirm", default="", show_default=False)
    if given is None:
        say.fail(
            f"nothing was changed; to confirm this plan, run: {command} --yes {digest}",
            ExitStatus.USAGE,
        )
    elif given.strip() != digest:
        say.fail(
            f"nothing was changed: the hash of this plan is {digest}, not {given.strip()!r}; review"
            " the plan and confirm it with the current hash",
            ExitStatus.USAGE,
        )


def print_rows(pairs: Sequence[tuple[str, str]]) -> None:
    """Print one (label, text) pair per line, with the texts aligned."""
    width = max(len(title) for title, _ in pairs)
    for title, text in pairs:
        click.echo(f"{title:{width}}  {escape(text)}")


def print_table(titles: Sequence[str], lines: Sequence[Sequence[str]]) -> None:
    """Print a table. A title that begins with a space marks a right-aligned column."""
    header = [title.strip() for title in titles]
    body = [list(map(escape, line)) for line in lines]
    cells = [header, *body]
    widths = [max(len(line[number]) for line in cells) for number in range(len(titles))]
    for line in cells:
        parts = [
            text.rjust(width) if title.startswith(" ") else text.ljust(width)
            for text, width, title in zip(line, widths, titles, strict=True)
        ]
        click.echo("  ".join(parts).rstrip())


def escape(text: str) -> str:
    """Escape control characters, so that `text` cannot manipulate the terminal."""
    return "".join(char if char.isprintable() else f"\\x{ord(char):02x}" for char in text)


def format_time(unix_ms: int) -> str:
    """Format a timestamp as local time, followed by its age."""
    try:
        local = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(unix_ms / 1000))
    except (OverflowError, ValueError, OSError):
        return f"{unix_ms} ms"
    seconds = int(time.time() - unix_ms / 1000)
    if seconds < 0:
        return local
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{local}, {seconds // size} {unit} ago"
    return f"{local}, {seconds} s ago"


def timestamp() -> str:
    """Return the current UTC time in a form suitable for file names."""
    return set_aside.timestamp(time.time())


def open_stopped(directory: Path) -> Stopped:
    """Lock and open the data directory of a stopped node, running as its owner."""
    become_owner_of(directory)
    if not directory.is_dir():
        say.fail(f"{directory}: no such directory", ExitStatus.USAGE)
    try:
        return Stopped(RealFiles(), directory, last_applied)
    except DirectoryMismatch as error:
        raise DirectoryMismatch(directory, "not a raftd data directory") from error


def last_applied(directory: Path) -> int:
    """Return the index of the last entry that the state machine in `directory` has applied.

    Return 0 if the state cannot be read. That does not count as corruption, because the next start
    rebuilds the state from the snapshot and the log.
    """
    file = directory / "state" / "kv.db"
    if not file.is_file():
        return 0
    try:
        immutable = not database.has_log(file)
        with closing(database.connect(file, mode="ro", immutable=immutable)) as connection:
            return database.position(connection)[0]
    except (sqlite3.Error, ValueError):
        return 0


class Progress:
    """A progress bar on standard error, shown only if that is a terminal."""

    def __init__(self, label: str, total: int) -> None:
        self._label = label
        self._total = max(1, total)
        self._shown = -1
        self._terminal = sys.stderr.isatty()

    def __call__(self, done: int) -> None:
        percent = min(100, done * 100 // self._total)
        if not self._terminal or percent == self._shown:
            return
        self._shown = percent
        bar = "#" * (percent * 30 // 100)
        end = "\n" if percent == 100 else ""
        click.echo(f"\r{self._label}  [{bar:30}] {percent:3d} %{end}", err=True, nl=False)
