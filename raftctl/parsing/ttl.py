"""Parses TTLs, and implements `kv put --ttl`, which attaches the key to a lease of its own."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from raftd import quantities
from raftd.client.protocol import LEASES
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.session import Session

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_UNITS = {"s": 1, "min": 60, "m": 60, "h": 3600, "d": 86_400}
_MAX_TTL = 3650 * _UNITS["d"]


def seconds(text: str, least: int = 1) -> int:
    """Parse a duration, and round it up to whole seconds. Raises click.BadParameter."""
    try:
        found = math.ceil(quantities.duration_s(text))
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None
    if not least <= found <= _MAX_TTL:
        raise click.BadParameter(f"{text!r} is not a duration from {least}s to 3650d.")
    return found


def seconds_or_0(text: str) -> int:
    """Parse a duration like `seconds`, but also accept 0. Raises click.BadParameter."""
    return seconds(text, least=0)


def text(seconds: int) -> str:
    """Format a duration in the largest unit that divides it, such as 20h. `seconds` parses it."""
    units = reversed(_UNITS.items())
    return next(f"{seconds // size}{unit}" for unit, size in units if seconds % size == 0)


def complete(_ctx: click.Context, _option: click.Parameter, start: str) -> list[CompletionItem]:
    """Complete a number with the units of time."""
    from click.shell_completion import CompletionItem  # noqa: PLC0415 - only when a shell asks

    return [CompletionItem(start + unit) for unit in _UNITS if start.isdecimal() and unit != "m"]


def put(
    session: Session,
    write: Callable[[dict[str, Any]], dict[str, Any]],
    parameters: Mapping[str, Any],
    ttl: int,
) -> tuple[dict[str, Any], dict[str, int], str]:
    """Grant a lease of `ttl` seconds, and call `write` to store the key with that lease.

    Return the response of `write`, and the key's expiry time as JSON fields and as text."""
    timeout = {"timeout_ms": session.timeout_ms}
    held = session.call(f"{LEASES}.Grant", {"ttl_ms": ttl * 1000} | timeout)
    lease = {"lease": held["lease"]}
    try:
        answer = write({**parameters, **lease})
    except Failure as error:
        if error.code != ExitCode.OUTCOME_UNKNOWN:
            with suppress(Failure):  # the lease then expires on its own
                session.call(f"{LEASES}.Revoke", lease | timeout)
        raise
    left = held["until_ms"] / 1000 - time.clock_gettime(time.CLOCK_BOOTTIME)
    until_ms = int((time.time() + left) * 1000)
    words = f", exists until {formats.moment(until_ms)}"
    if held["ttl_ms"] > ttl * 1000:
        words += f": the minimum TTL is {formats.duration(held['ttl_ms'])}"
    return answer, lease | {"ttl_ms": held["ttl_ms"], "until_ms": until_ms}, words
