"""The table [metrics] of the configuration: `Metrics` declares its settings."""

from __future__ import annotations

from typing import Annotated

import msgspec

from raftd.config.settings import comma_separated
from raftd.config.urls import Url, urls
from raftd.setting_table import InvalidSetting, Setting, show

_EXAMPLE = 'use "HOST:PORT", as in "127.0.0.1:9723" or "0.0.0.0:9723", or a list of these'


def _listen(value: object) -> tuple[Url, ...]:
    """Parse one address or a list of addresses. Raises InvalidSetting."""
    if value == "":
        given = []
    elif isinstance(value, list):
        given = value
    else:
        given = [value]
    if not all(isinstance(each, str) for each in given):
        raise InvalidSetting(f"{show(value)} is not an address", _EXAMPLE)
    try:
        found = urls([each if "://" in each else f"http://{each}" for each in map(str, given)])
    except InvalidSetting as error:
        raise InvalidSetting(error.problem, _EXAMPLE) from None
    if any(url.is_encrypted for url in found):
        raise InvalidSetting(
            "this port does not support TLS", "use http://, or `raftctl metrics --file`"
        )
    return found


class Metrics(msgspec.Struct, frozen=True):
    """The settings of the metrics port, which is disabled if `listen` is empty."""

    listen: Annotated[tuple[Url, ...], Setting(_listen, display=comma_separated)] = ()
