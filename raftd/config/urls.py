"""Addresses for HTTP: `parse_url` reads one, and `urls` checks a setting with one or several."""

from __future__ import annotations

from raftd.setting_table import InvalidSetting, show
from raftd.wire import address
from raftd.wire.address import Address, AddressError

_EXAMPLE = 'use "https://HOST:PORT" or "http://HOST:PORT", or a list of these'


class Url(Address, frozen=True):
    def __str__(self) -> str:
        place = Address.__str__(self).partition("://")[2]
        return f"{'https' if self.is_encrypted else 'http'}://{place}"


def parse_url(text: object) -> Url:
    """Parse an http:// or https:// URL. Raises InvalidSetting."""
    scheme, _, rest = text.strip().partition("://") if isinstance(text, str) else ("", "", "")
    if scheme.lower() not in {"http", "https"}:
        raise InvalidSetting(f"{show(text)} is not a URL", _EXAMPLE)
    try:
        found = address.parse(f"tcp://{rest.removesuffix('/')}")
    except AddressError as error:
        raise InvalidSetting(f"{show(text)}: {str(error).partition(';')[0]}", _EXAMPLE) from None
    return Url(found.host, found.port, scheme.lower() == "https")


def urls(value: object) -> tuple[Url, ...]:
    """Parse a list of URLs, or a comma-separated string as in etcd. Raises InvalidSetting."""
    if isinstance(value, str):
        value = value.split(",") if value else []
    found = tuple(map(parse_url, value if isinstance(value, list) else [value]))
    if len({(url.host, url.port) for url in found}) < len(found):
        raise InvalidSetting("an address is given twice", "give each URL its own port")
    return found
