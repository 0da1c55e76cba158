"""Shows the location of a syntax error in a hand-written file."""

from __future__ import annotations

import unicodedata

_AROUND = 50


def excerpt(text: str, line: int, column: int, *, quotes: bool = True) -> str:
    """Return a phrase that quotes the line and is safe to print on a terminal.

    The phrase identifies a character that is invisible or only resembles the correct one. `line`
    and `column` count from 1. Unless it `quotes`, the phrase has only the line's number."""
    whole = text.split("\n")[line - 1].removesuffix("\r").replace("\t", " ")
    begin, end = max(0, column - _AROUND), column + _AROUND
    shown = "".join(c if c.isprintable() else f"<U+{ord(c):04X}>" for c in whole[begin:end])
    phrase = f"line {line} is `{'...' * (begin > 0)}{shown.strip()}{'...' * (len(whole) > end)}`"
    phrase = phrase if quotes else f"see line {line}"
    odd = [char for char in whole[column - 1 : column] if not char.isascii()]
    odd += [c for c in whole[begin:end] if not c.isprintable() or "\u2018" <= c <= "\u201f"]
    return f"{phrase}, with {character(odd[0])}" if odd else phrase


def character(char: str) -> str:
    """Return the code point and name of a character, such as "U+00A0 NO-BREAK SPACE"."""
    return f"U+{ord(char):04X} {unicodedata.name(char, '(not printable)')}"
