"""`who`: formats the callers in a long listing, with one lookup for each of them."""

from __future__ import annotations

from functools import lru_cache

from raftd.ha.base import formats
from raftd.ha.base.text import clean


@lru_cache(maxsize=1024)
def who(uid: int | None, node: str | None, client: str | None = None) -> str:
    """Return `formats.who` as clean text. Each lookup reads /etc/passwd or asks a server."""
    return clean(formats.who(uid, node, client))
