"""Makes untrusted text safe for a terminal, and measures its width.

Unprintable characters are those of `str.isprintable`: control characters, but also bidirectional
overrides, invisible characters and lone surrogates. Any of them can make a line look different.
"""

from __future__ import annotations


def clean(text: str) -> str:
    """Return `text` as one line, with unprintable characters escaped."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _escape(char) for char in text)


def readable(data: bytes) -> str:
    """Return bytes as text: valid UTF-8 unchanged, other bytes as \\xNN, and backslashes doubled.

    Different bytes always give different text.
    """
    return clean(data.decode("utf-8", "surrogateescape").replace("\\", "\\\\"))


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
    from unicodedata import combining, east_asian_width  # noqa: PLC0415 - rarely needed

    width = 0
    for char in text:
        if combining(char):
            continue  # An accent shares the column of the character before it.
        is_wide = east_asian_width(char) in {"W", "F"}
        width += 2 if is_wide else 1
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
