"""`agreed_ms`: the time by the clocks of most members, so that one wrong clock does not count."""

from __future__ import annotations

from collections.abc import Iterable


def agreed_ms(own_ms: int, ahead_ms: Iterable[int | None]) -> int:
    """`ahead_ms`: how far each member's clock is ahead of this host's, or None if it is unknown.

    This is their median. Of two in the middle, it takes the one that is nearer to this host's."""
    known = sorted(each for each in ahead_ms if each is not None) or [0]
    return own_ms + min(known[(len(known) - 1) // 2], known[len(known) // 2], key=abs)
