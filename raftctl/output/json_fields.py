"""Formats keys and values as JSON fields: as text if they are UTF-8, and otherwise as base64."""

from __future__ import annotations

from typing import Any

from raftd.client.calls import as_bytes, wire
from raftd.client.values import Item


def fields(name: str, data: bytes, *, base64: bool) -> dict[str, str]:
    """Return {name: text} for UTF-8, or {name_base64: ...} for other bytes or with `base64`."""
    if not base64:
        try:
            return {name: data.decode()}
        except UnicodeDecodeError:
            pass
    return {f"{name}_base64": wire(data)}


def item_json(item: Item, *, base64: bool, keys_only: bool = False) -> dict[str, Any]:
    key = fields("key", as_bytes(item.key), base64=base64)
    rest = {} if keys_only else fields("value", item.value, base64=base64)
    numbers = {
        "created": item.created,
        "modified": item.modified,
        "version": item.version,
        "lease": item.lease,
        "revision": item.modified,  # the field's original name, which scripts use
    }
    return {**key, **rest, **{name: number for name, number in numbers.items() if number}}
