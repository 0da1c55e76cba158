"""Makes untrusted text safe for a terminal, and measures its width.

Unprintable characters are those of `str.isprintable`: control characters, but also bidirectional
overrides, invisible characters and lone surrogates. Any of them can make a line look different.
"""

from __future__ import annotations

from itertools import filterfalse

_RESPELLED = {
    rb"\t": rb"\x09",
    rb"\n": rb"\x0a",
    rb"\r": rb"\x0d",
    rb"\'": rb"'",
    rb"\udc": rb"\x",  # from surrogateescape: a byte that is not UTF-8
}
"""The escapes of `repr` that differ from ours."""


def clean(text: str) -> str:
    """Return `text` as one line, with unprintable characters escaped."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _escape(char) for char in text)


def readable(data: bytes) -> str:
    """Return bytes as text: valid UTF-8 unchanged, other bytes as \\xNN, and backslashes doubled.

    Different bytes always give different text.
    """
    text = data.decode("utf-8", "surrogateescape")
    if text.isprintable():
        return text.replace("\\", "\\\\")
    # repr escapes the same characters as `clean`, but many times faster. Its output has no zero
    # byte, so that byte can stand for a literal backslash while the escapes are respelled.
    escaped = repr(text)[1:-1].encode()
    escaped = escaped.replace(b"\\\\", b"\0")
    for spelling_of_repr, spelling in _RESPELLED.items():
        escaped = escaped.replace(spelling_of_repr, spelling)
    return escaped.replace(b"\0", b"\\\\").decode()


def document(data: bytes) -> str:
    """Decode bytes and escape them like `clean`, but keep line breaks and tabs."""
    text = data.decode("utf-8", "surrogateescape").replace("\r\n", "\n")
    lines = []
    for line in text.split("\n"):
        cells = map(clean, line.split("\t"))
        lines.append("\t".join(cells))
    return "\n".join(lines)


def columns(text: str) -> int:
    """Return the width of clean text in terminal columns."""
    if text.isascii():
        return len(text)
    # The address process loads this module for `clean`, and must not load these tables.
    from unicodedata import combining, east_asian_width  # noqa: PLC0415

    width = len(text)
    for char in filterfalse(str.isascii, text):
        if combining(char):
            width -= 1  # An accent shares the column of the character before it.
        elif east_asian_width(char) in {"W", "F"}:
            width += 1
    return width


def cut(text: str, width: int, ellipsis: str) -> str:
    """Truncate clean text to at most `width` columns. `ellipsis` marks the truncation."""
    if columns(text) <= width:
        return text
    room = width - columns(ellipsis)
    if room < 0:
        return ""
    end = min(len(text), room)
    while columns(text[:end]) > room:
        end -= 1
    return text[:end] + ellipsis


def _escape(char: str) -> str:
    number = ord(char)
    if 0xDC80 <= number <= 0xDCFF:  # from surrogateescape: a byte that is not UTF-8
        number -= 0xDC00
    if number < 0x100:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"
