"""`trace`: logs a message between nodes, at the level `trace` of the module `raft`.

Bytes appear only as their size, so keys and values never reach the journal.
"""

from __future__ import annotations

import logging

import msgspec

from raftd.journal.events import TRACE

_MAX_ITEMS = 3
_MAX_CHARACTERS = 80

log = logging.getLogger("raftd.raft")


def trace(direction: str, peer: str, message: object) -> None:
    if log.isEnabledFor(TRACE):
        log.log(TRACE, "%s %s: %s", direction, peer[:_MAX_CHARACTERS], _brief(message))


def _brief(value: object) -> str:
    if isinstance(value, msgspec.Struct):
        fields = (f"{name}={_brief(getattr(value, name))}" for name in value.__struct_fields__)
        return f"{type(value).__name__}({', '.join(fields)})"
    if isinstance(value, bytes | bytearray | memoryview | msgspec.Raw):
        return f"<{len(value)} bytes>"
    if isinstance(value, list | tuple):
        more = f", and {len(value) - _MAX_ITEMS} more" if len(value) > _MAX_ITEMS else ""
        return f"[{', '.join(map(_brief, value[:_MAX_ITEMS]))}{more}]"
    if isinstance(value, str):
        return repr(value[:_MAX_CHARACTERS])
    return str(value) if isinstance(value, int | float | None) else f"<{type(value).__name__}>"
