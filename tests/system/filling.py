"""Fills the store of a real node with numbered keys."""

from __future__ import annotations

from tests.support.daemons.node import Node


def fill(node: Node, count: int, size: int = 100, prefix: str = "key") -> dict[str, str]:
    """Write `count` keys with values of `size` bytes, and return the keys and values."""
    written = {f"{prefix}{number}": f"{number}".ljust(size, "v") for number in range(count)}
    with node.client() as client:
        for key, value in written.items():
            client.put(key, value)
    return written
