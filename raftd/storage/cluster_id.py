"""Computes the ID of a restored cluster, and explains why two such IDs differ.

A cluster ID has 16 bytes. For a restored cluster, the first 8 are a hash of the backup, the members
and the label. The last 8 are the index at which its log begins, big-endian. Each host computes the
ID independently, so hosts that were restored differently reject each other. `difference` then
reports what was different. With the same ID, they could overwrite each other's entries.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

CLUSTER_ID_BYTES = 16
_HALF = CLUSTER_ID_BYTES // 2


def restored(origin: Iterable[str], first_index: int) -> bytes:
    """Return the ID of a cluster restored from `origin`, whose log begins at `first_index`."""
    digest = hashlib.sha256("\n".join(origin).encode()).digest()
    return digest[:_HALF] + first_index.to_bytes(_HALF, "big")


def difference(ours: bytes, theirs: bytes) -> str | None:
    """Explain why two restored nodes have different cluster IDs, in a clause that follows their
    names. Return None if the IDs do not look like two restores of the same cluster."""
    assert ours != theirs
    if ours[:_HALF] == theirs[:_HALF]:
        return (
            f"were restored with different values of --first-index, {first_index(ours)} and"
            f" {first_index(theirs)}"
        )
    if ours[_HALF:] == theirs[_HALF:]:
        return "were restored from different backups, or with different members"
    return None


def first_index(restored_id: bytes) -> int:
    """Return the index at which the log of a restored cluster begins."""
    return int.from_bytes(restored_id[_HALF:], "big")
