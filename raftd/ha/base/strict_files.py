"""Reads files and directories on which a decision depends. Only "does not exist" is a result."""

from __future__ import annotations

import os
from pathlib import Path

from raftd.ha.base.failure import Failure


class Unreadable(Failure, OSError):
    """The content of a file or directory is unknown, because it is corrupt or a read has failed.

    As a Failure, it ends a command with a message. As an OSError, it is handled like the timeout
    of a `Background`."""

    def __init__(self, path: Path, reason: str | None) -> None:
        super().__init__(f"cannot read {path} ({reason})")


def read_text(path: Path) -> str | None:
    """Return the text of a file, or None if it does not exist. Raises Unreadable."""
    try:
        return path.read_text(errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise Unreadable(path, error.strerror) from error


def list_names(directory: Path) -> list[str]:
    """Return the names in a directory, or none if it does not exist. Raises Unreadable."""
    try:
        return os.listdir(directory)  # noqa: PTH208 - /proc is too large for a Path per entry
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise Unreadable(directory, error.strerror) from error
