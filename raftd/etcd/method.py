"""`Method`: a row of the table in methods.py."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Any

import msgspec


class Kind(Enum):
    QUICK = auto()
    """`handler(call, request)` sees to the reply."""
    TASK = auto()
    """`await handler(call, request)` returns the response."""
    RESPONSES = auto()
    """`await handler(call, request)` sends responses."""
    STREAM = auto()
    """`await handler(call)` receives requests and sends responses."""


class Method(msgspec.Struct, frozen=True):
    """`paths` are those for JSON, after /v3/."""

    name: str
    paths: str
    request: Any
    handler: Callable[..., Any]
    kind: Kind = Kind.TASK
    needs_store: bool = True
    writes: bool = False
