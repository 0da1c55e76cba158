"""Reads keys and values from the command line, a file or standard input.

A command-line argument is taken as the bytes that the shell passed, whether or not they are UTF-8.
With --base64, keys and values are base64 in arguments, input and output.
"""

from __future__ import annotations

import os
import sys
from binascii import Error, a2b_base64

import click

from raftd.client.protocol import MAX_MESSAGE_BYTES
from raftd.ha.base.failure import Failure

MAX_INPUT_BYTES = MAX_MESSAGE_BYTES
"""The maximum size of a value read from a file or standard input. No call can carry more."""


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
    data = _read(file if file is not None else "-")
    return _decoded(data.strip(), file or "standard input") if base64 else data


def _read(file: str) -> bytes:
    try:
        if file == "-":
            data = sys.stdin.buffer.read(MAX_INPUT_BYTES + 1) if sys.stdin is not None else b""
        else:
            with open(file, "rb") as stream:  # noqa: PTH123 - avoids importing pathlib
                data = stream.read(MAX_INPUT_BYTES + 1)
    except OSError as error:
        raise Failure(f"cannot read {file}: {error.strerror}") from None
    if len(data) > MAX_INPUT_BYTES:
        raise Failure(f"{file}: the value exceeds the limit of {MAX_INPUT_BYTES} bytes")
    return data


def _decoded(data: bytes, name: str) -> bytes:
    try:
        return a2b_base64(data, strict_mode=True)
    except (Error, ValueError) as error:
        raise click.UsageError(f"{name} is not base64 ({error}).") from None
