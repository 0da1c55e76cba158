"""The table [etcd] of the configuration: `CHECKS` for its settings, and `Etcd` for their values."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftd.config import settings
from raftd.config.urls import Url, urls


def _version(value: object) -> str:
    """Validate an etcd version number. Raises InvalidSetting."""
    if not isinstance(value, str) or not re.fullmatch(r"3(\.(0|[1-9][0-9]{0,3})){2}", value):
        raise settings.InvalidSetting(
            f'{settings.show(value)} is not an etcd 3 version; use three numbers, as in "3.5.30"'
        )
    return value


_SWITCH = settings.SETTINGS["allow_plaintext"]
CHECKS: dict[str, settings.Check] = {
    "listen": urls,
    "advertise": urls,
    "allow_plaintext": _SWITCH,
    "plaintext_needs_login": _SWITCH,
    "allow_no_certificate": _SWITCH,
    **settings.TLS,
    "connections": settings.LIMITS["connections"],
    "version": _version,
}


class Etcd(msgspec.Struct, frozen=True):
    """The settings of the etcd port, which is disabled if `listen` is empty."""

    listen: tuple[Url, ...] = ()
    advertise: tuple[Url, ...] = ()
    allow_plaintext: bool = False
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    connections: int = 1024
    version: str = "3.5.30"
    """The version that the port reports. Clients select features by it, and kubeadm requires a
    minimum."""
    plaintext_needs_login: bool = False
    allow_no_certificate: bool = False

    @property
    def is_encrypted(self) -> bool:
        return any(url.is_encrypted for url in self.listen)

    @property
    def advertised(self) -> list[str]:
        return [*map(str, self.advertise or self.listen)] if self.listen else []

    def problems(self) -> Iterator[tuple[str, str]]:
        """Yield the key and the error message of each setting that conflicts with the others."""
        for url in self.listen:
            if not (url.is_encrypted or self.allow_plaintext):
                who = "every user of this host" if url.is_loopback else "anyone who can reach it"
                remedy = "use https://, or set allow_plaintext = true in [etcd]"
                risk = f"{who} can read and change all keys"
                if self.plaintext_needs_login:
                    risk = "passwords, tokens and keys are not encrypted"
                yield "listen", f"at {url}, {risk}; {remedy}"
        for key, other in (("cert_file", "key_file"), ("key_file", "cert_file")):
            if getattr(self, other) and not getattr(self, key):
                yield key, f"is required with {other}; omit both to use a generated certificate"

    def rows(self) -> Iterator[tuple[str, object]]:
        """Yield the settings that `raftd check-config` prints."""
        if self.listen:
            for key, value in msgspec.structs.asdict(self).items():
                if value:
                    is_list = isinstance(value, tuple)
                    yield f"etcd.{key}", ", ".join(map(str, value)) if is_list else value
