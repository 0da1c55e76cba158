"""`decode`: the tables of a configuration file's text. Raises ValueError with a sentence."""

from __future__ import annotations

import re
import tomllib
from typing import Any

from raftd.config.settings import show
from raftd.excerpt import excerpt

_TABLE_HEADER = re.compile(r"\s*\[\s*([^\[\]]+?)\s*\]")
_KEY = re.compile(r"""\s*("[^"]*"|'[^']*'|[A-Za-z0-9_.-]+)\s*=""")
_LIMITS = re.compile(r"^[ \t]*\[[ \t]*limits[ \t]*\]", re.MULTILINE)


def decode(text: str) -> dict[str, Any]:
    try:
        return _tables(text)
    except RecursionError:
        raise ValueError("is nested too deeply; two levels are enough") from None
    except ValueError as error:
        twice = _given_twice(text) if re.search("overwrite|twice", str(error)) else None
        sentence = twice or f"is not TOML: {error}{_place(text, str(error))}; fix it there"
        raise ValueError(sentence) from None


def _tables(text: str) -> dict[str, Any]:
    """Unlike in TOML, [limits] may come again. The file of a new member has the cluster's limits
    only if they are not the default, and adding others must work either way."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if "('limits',) twice" not in str(error):
            raise
        top = tomllib.loads(_LIMITS.sub('[["[limits]"]]', text))
        limits = top.setdefault("limits", {})
        for more in top.pop("[limits]", ()):
            if not isinstance(limits, dict) or limits.keys() & more.keys():
                raise
            limits.update(more)
        return top


def _place(text: str, message: str) -> str:
    """Before Python 3.14, tomllib has the position only in its message."""
    if match := re.search(r"\(at line (\d+), column (\d+)\)$", message):
        return f": {excerpt(text, int(match[1]), int(match[2]))}"
    if message.endswith("(at end of document)"):
        lines = text.rstrip().split("\n")
        return f": {excerpt(text, len(lines), len(lines[-1]) + 1)}"
    return ""


def _given_twice(text: str) -> str | None:
    """Names the first key that is given twice in one table, and both lines; tomllib does not."""
    seen: dict[str, int] = {}
    table = ""
    for number, line in enumerate(text.split("\n"), 1):
        if header := _TABLE_HEADER.match(line):
            table = f"{header[1]}."
        elif match := _KEY.match(line):
            key = table + match[1].strip("\"'")
            if key in seen:
                plain = key if key.isprintable() and len(key) <= 100 else show(key)
                return f"{plain}: given twice, in lines {seen[key]} and {number}; keep one"
            seen[key] = number
    return None
