"""Describes the node's limits, for the refusals whose Varlink errors have no room for a reason.

A test compares the numbers with the node's own.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

MAX_LOCK_NAME_BYTES = 4079
MAX_HOLDERS = 1000
MAX_TTL_MS = 3650 * 86_400_000
MAX_REASON = 1000
MAX_DEPTH = 8
MAX_LOG_ENTRIES = 10_000
MAX_ENTRY_BYTES = 32 << 20
"""The highest value of the setting limits.entry_bytes."""
MAX_NUMBER = 2**63 - 1

TOO_DEEP = f"at most {MAX_DEPTH} transactions can be inside each other"

_FROM_0 = f"it must be an integer from 0 to {MAX_NUMBER}"
_FROM_1 = f"it must be an integer from 1 to {MAX_NUMBER}"
_RULES = {
    "lock": f"the name of a lock has 1 to {MAX_LOCK_NAME_BYTES} bytes",
    "holders": f"a lock has 1 to {MAX_HOLDERS} holders",
    "reason": f"a reason has 1 to {MAX_REASON} characters",
    "count": f"a response that is not streamed has at most {MAX_LOG_ENTRIES} log entries",
    "Grant.ttl_ms": f"the TTL of a lease must be between 1 and {MAX_TTL_MS} ms",
    "Watch.after": _FROM_0,
    "Trim.revision": _FROM_0,
    "expected_revision": _FROM_0,
    **dict.fromkeys(("revision", "before", "limit", "lease", "resume", "first", "at"), _FROM_1),
    **dict.fromkeys(
        ("version", "created", "modified", "held"), "it must be a signed 64-bit integer"
    ),
}
"""By the name of the parameter, which follows the method's name if the rule depends on it."""


def rejected_parameter(parameter: object, method: str) -> str:
    """Describe the error InvalidParameter, with the parameter's limit if it has one."""
    name = str(parameter).rpartition(".")[2]
    verb = method.rpartition(".")[2]
    rule = _RULES.get(f"{verb}.{name}") or _RULES.get(name)
    message = f"the daemon rejected the parameter {parameter} of {method}"
    return f"{message}: {rule}" if rule else message


def rejected_call(error: Mapping[str, Any]) -> str:
    """Describe the parameters of a ProtocolError, which a call that is far too large causes."""
    if error.get("entry_bytes") is None:
        return f"the daemon rejected the call: {error.get('reason', '?')}"
    return (
        "too large: the call exceeds the limit for a key with its value, or for a transaction,"
        f" which is {error['entry_bytes']} bytes (limits.entry_bytes)"
    )
