"""Reads and decodes the hand-written TOML file of a node or an elected service.

`read` and `decode` raise ValueError with a message that is worded to follow the file name.
"""

from __future__ import annotations

import os
import re
import stat
import tomllib
from collections.abc import Callable
from typing import Any

from raftd.excerpt import excerpt

MAX_FILE_BYTES = 64 << 10
_TABLE_HEADER = re.compile(r"\s*\[\s*([^\[\]]+?)\s*\]")
_KEY = re.compile(r"""\s*("[^"]*"|'[^']*'|[A-Za-z0-9_.-]+)\s*=""")


def read(path: str | os.PathLike[str]) -> str:
    """Return the text of a small, regular UTF-8 file. Raises OSError and ValueError."""
    if not stat.S_ISREG(os.stat(path).st_mode):  # noqa: PTH116 - opening a FIFO would block
        raise ValueError("is not a regular file; give the path of the TOML file")
    with open(path, "rb") as file:  # noqa: PTH123 - pathlib would cost each agent 0.6 MB
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise ValueError(f"is larger than {MAX_FILE_BYTES} bytes; is this a configuration file?")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise ValueError(f"is not UTF-8 at byte {error.start}; save it as UTF-8") from None


def decode(
    text: str, parse: Callable[[str], dict[str, Any]] = tomllib.loads, *, quotes: bool = True
) -> dict[str, Any]:
    """Parse the text. If it may contain secrets, `quotes=False` keeps its lines out of errors."""
    try:
        return parse(text)
    except RecursionError:
        raise ValueError("is nested too deeply; two levels are enough") from None
    except ValueError as error:
        twice = _given_twice(text) if re.search("overwrite|twice", str(error)) else None
        place = _place(text, str(error), quotes=quotes)
        message = twice or f"is not valid TOML: {error}{place}; fix the syntax"
        raise ValueError(message) from None


def _place(text: str, message: str, *, quotes: bool) -> str:
    """Quote the line of a syntax error. Before Python 3.14, only `message` has its position."""
    if match := re.search(r"\(at line (\d+), column (\d+)\)$", message):
        return f": {excerpt(text, int(match[1]), int(match[2]), quotes=quotes)}"
    if message.endswith("(at end of document)"):
        lines = text.rstrip().split("\n")
        return f": {excerpt(text, len(lines), len(lines[-1]) + 1, quotes=quotes)}"
    return ""


def _given_twice(text: str) -> str | None:
    """Describe the first duplicate key in a table with both line numbers, which tomllib omits."""
    seen: dict[str, int] = {}
    table = ""
    for number, line in enumerate(text.split("\n"), 1):
        if header := _TABLE_HEADER.match(line):
            table = f"{header[1]}."
        elif match := _KEY.match(line):
            key = table + match[1].strip("\"'")
            if key in seen:
                plain = key if key.isprintable() and len(key) <= 100 else repr(key[:56])
                return f"{plain}: given twice, in lines {seen[key]} and {number}; keep one"
            seen[key] = number
    return None
