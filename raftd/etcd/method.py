"""`Method`: a row of the table in methods.py."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Any

import msgspec


class Kind(Enum):
    """The calling convention of a handler."""

    QUICK = auto()
    """`handler(call, request)` runs without a task, and arranges for the reply itself."""
    TASK = auto()
    """`await handler(call, request)` returns the response."""
    RESPONSES = auto()
    """`await handler(call, request)` sends responses."""
    STREAM = auto()
    """`await handler(call)` receives requests and sends responses."""


class Method(msgspec.Struct, frozen=True):
    """An API method and its handler."""

    name: str
    """SERVICE/METHOD, as in the gRPC path."""
    paths: str
    """The JSON gateway's paths after /v3/, separated by spaces. Empty for pages such as /health,
    gRPC health checks and unknown methods, none of which require a login."""
    request: Any
    """The protobuf class of the request."""
    handler: Callable[..., Any]
    kind: Kind = Kind.TASK
    needs_store: bool = True
    """Whether the method uses the store, so that a node that is out of service refuses it."""
    writes: bool = False
    """The request can be a large write, so it passes through the `Gate`."""
