"""The table [etcd] of the configuration: `CHECKS` for its settings, and `Etcd` for their values."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftd.config import settings
from raftd.config.urls import Url, urls

CHECKS: dict[str, settings.Check] = {
    "listen": urls,
    "advertise": urls,
    "allow_plaintext": settings.SETTINGS["allow_plaintext"],
    **settings.TLS,
    "connections": settings.LIMITS["connections"],
}


class Etcd(msgspec.Struct, frozen=True):
    """The port is off while `listen` is empty."""

    listen: tuple[Url, ...] = ()
    advertise: tuple[Url, ...] = ()
    allow_plaintext: bool = False
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    connections: int = 1024

    @property
    def is_encrypted(self) -> bool:
        return any(url.is_encrypted for url in self.listen)

    @property
    def advertised(self) -> list[str]:
        return [*map(str, self.advertise or self.listen)] if self.listen else []

    def problems(self) -> Iterator[tuple[str, str]]:
        """Settings that do not fit the others, and why."""
        for url in self.listen:
            if not (url.is_encrypted or self.allow_plaintext):
                who = "every user of this host" if url.is_loopback else "anyone who reaches it"
                remedy = "write https://, or allow_plaintext = true in [etcd]"
                yield "listen", f"at {url}, {who} can read and change all keys; {remedy}"
        for key, other in (("cert_file", "key_file"), ("key_file", "cert_file")):
            if getattr(self, other) and not getattr(self, key):
                yield key, f"is needed with {other}; without both, the node makes a certificate"

    def rows(self) -> Iterator[tuple[str, object]]:
        """For `raftd check-config`."""
        if self.listen:
            for key, value in msgspec.structs.asdict(self).items():
                if value:
                    is_list = isinstance(value, tuple)
                    yield f"etcd.{key}", ", ".join(map(str, value)) if is_list else value
