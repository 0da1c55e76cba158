"""Answers of a daemon, as io.raftd.KV has them."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

Fields = dict[str, Any]


def base64(data: str | bytes) -> str:
    return b64encode(data.encode() if isinstance(data, str) else data).decode()


def item(key: str | bytes, value: str | bytes = "", revision: int = 1) -> Fields:
    return {
        "key": base64(key),
        "value": base64(value),
        "created": revision,
        "modified": revision,
        "version": 1,
    }


def event(revision: int, key: str, value: str | None = "") -> Fields:
    return {
        "revision": revision,
        "key": base64(key),
        "value": None if value is None else base64(value),
        "created": revision,
        "version": 1,
        "uid": 1000,
        "node": "node1",
        "time_ms": 1_700_000_000_000,
    }


def change(revision: int, *events: Fields) -> Fields:
    return {"revision": revision, "events": list(events)}


def keys(revision: int, *items: Fields, more: bool = False) -> Fields:
    return {"items": list(items), "more": more, "revision": revision}
