"""Reads keys and values from the command line, a file or standard input.

A command-line argument is taken as the bytes that the shell passed, whether or not they are UTF-8.
With --base64, keys and values are base64 in arguments, input and output.
"""

from __future__ import annotations

import os
import sys
from binascii import Error, a2b_base64

import click

from raftd.client.limits import MAX_ENTRY_BYTES
from raftd.ha.base.failure import Failure

MAX_INPUT_BYTES = 2 * MAX_ENTRY_BYTES
"""The maximum size of a file or of standard input. No node accepts more, even if it is base64."""
_WRITE_LIMIT = (
    "a key with its value, or a transaction, is limited by limits.entry_bytes, which is 2097152"
    f" bytes by default and at most {MAX_ENTRY_BYTES}"
)


def argument(word: str, name: str, *, base64: bool) -> bytes:
    """Return the bytes of a command-line argument. Raises click.UsageError."""
    data = os.fsencode(word)
    return _decoded(data, name) if base64 else data


def value(word: str | None, file: str | None, *, base64: bool) -> bytes:
    """Read a value from the command line, from standard input ("-"), or from a file.

    Raises click.UsageError, Failure.
    """
    if file is None and word is not None and word != "-":
        return argument(word, "VALUE", base64=base64)
    data = read(file if file is not None else "-", MAX_INPUT_BYTES, _WRITE_LIMIT)
    return _decoded(data.strip(), file or "standard input") if base64 else data


def read(file: str, max_bytes: int, limit: str) -> bytes:
    """Read a file, or standard input for "-". Raises Failure, which states the `limit` if the input
    has more than `max_bytes`."""
    try:
        if file == "-":
            data = sys.stdin.buffer.read(max_bytes + 1) if sys.stdin is not None else b""
        else:
            with open(file, "rb") as stream:  # noqa: PTH123 - Path would accept "file/"
                data = stream.read(max_bytes + 1)
    except OSError as error:
        raise Failure(f"cannot read {file}: {error.strerror}") from None
    if len(data) > max_bytes:
        raise Failure(f"{file}: too large: {limit}")
    return data


def _decoded(data: bytes, name: str) -> bytes:
    try:
        return a2b_base64(data, strict_mode=True)
    except (Error, ValueError) as error:
        raise click.UsageError(f"{name} is not base64 ({error}).") from None
