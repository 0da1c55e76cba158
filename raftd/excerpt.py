"""Shows the location of a syntax error in a hand-written file."""

from __future__ import annotations

import unicodedata

_AROUND = 50


def excerpt(text: str, line: int, column: int, *, quotes: bool = True) -> str:
    """Return a phrase that quotes the line and is safe to print on a terminal.

    The phrase identifies a character that is invisible or only resembles the correct one. `line`
    and `column` count from 1. Unless it `quotes`, the phrase has only the line's number."""
    whole = text.split("\n")[line - 1].removesuffix("\r").replace("\t", " ")
    begin = max(0, column - _AROUND)
    end = column + _AROUND
    shown = "".join(c if c.isprintable() else f"<U+{ord(c):04X}>" for c in whole[begin:end])
    shown = shown.strip()
    if begin > 0:
        shown = f"...{shown}"
    if len(whole) > end:
        shown = f"{shown}..."
    phrase = f"line {line} is `{shown}`" if quotes else f"see line {line}"
    suspects = [char for char in whole[column - 1 : column] if not char.isascii()]
    for char in whole[begin:end]:
        is_typographic_quote = "\u2018" <= char <= "\u201f"
        if is_typographic_quote or not char.isprintable():
            suspects.append(char)
    if suspects:
        return f"{phrase}, with {character(suspects[0])}"
    return phrase


def character(char: str) -> str:
    """Return the code point and name of a character, such as "U+00A0 NO-BREAK SPACE"."""
    return f"U+{ord(char):04X} {unicodedata.name(char, '(not printable)')}"
