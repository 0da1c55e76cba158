"""Reads and writes small files.

An unreadable file reads as empty here, which suits only hints, and reads for which an empty result
is the safe one. Use `strict_files` for all others.
"""

# ruff: noqa: PTH105, PTH108, PTH120, PTH123, PTH208 - the watchdog daemon must not load pathlib

from __future__ import annotations

import os
import time
from contextlib import suppress

DRBD_MAJOR = 147


def overwrite(path: str, data: bytes) -> None:
    """Overwrite a file in place, so that it is never empty in between. Raises OSError."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        length = os.write(file, data)
        os.ftruncate(file, length)
    finally:
        os.close(file)


def replace_file(path: str, data: bytes, mode: int, *, sync: bool) -> None:
    """Replace a file atomically, and with `sync` also durably. Raises OSError."""
    directory = os.path.dirname(path) or "."
    name = path.rpartition("/")[2]
    # Each writer has its own temporary file, whose name must not exceed the limit of 255 bytes.
    new = f"{directory}/.{name[:50]}.new{os.getpid()}-{time.monotonic_ns()}"
    try:
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)
            file.flush()
            os.fchmod(file.fileno(), mode)
            if sync:
                os.fsync(file)
        os.replace(new, path)
    finally:
        remove(new)
    if sync:
        sync_directory(directory)


def sync_directory(path: str) -> None:
    directory = os.open(path, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def remove(path: str) -> None:
    """Remove a file if it exists. Raises OSError."""
    with suppress(FileNotFoundError):
        os.unlink(path)


def text_of(path: str) -> str:
    with suppress(OSError), open(path, errors="replace") as file:
        return file.read()
    return ""


def numbers_in(path: str) -> list[int]:
    """Return the integers in a file, or an empty list if the file contains anything else."""
    with suppress(ValueError):
        return [int(word) for word in text_of(path).split()]
    return []


def names_in(directory: str) -> list[str]:
    with suppress(OSError):
        return os.listdir(directory)
    return []
