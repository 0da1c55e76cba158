"""The table [etcd] of the configuration: `Etcd` declares its settings."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec

from raftd.config.settings import comma_separated, path
from raftd.config.urls import Url, urls
from raftd.setting_table import InvalidSetting, Setting, count, flag, show


def _version(value: object) -> str:
    """Validate an etcd version number. Raises InvalidSetting."""
    if not isinstance(value, str) or not re.fullmatch(r"3(\.(0|[1-9][0-9]{0,3})){2}", value):
        raise InvalidSetting(
            f"{show(value)} is not an etcd 3 version", 'use three numbers, as in "3.5.30"'
        )
    return value


class Etcd(msgspec.Struct, frozen=True):
    """The settings of the etcd port, which is disabled if `listen` is empty."""

    listen: Annotated[tuple[Url, ...], Setting(urls, display=comma_separated)] = ()
    advertise: Annotated[tuple[Url, ...], Setting(urls, display=comma_separated)] = ()
    allow_plaintext: Annotated[bool, Setting(flag)] = False
    ca_file: Annotated[Path | None, Setting(path)] = None
    cert_file: Annotated[Path | None, Setting(path)] = None
    key_file: Annotated[Path | None, Setting(path)] = None
    connections: Annotated[int, Setting(count(1, 65_536))] = 1024
    version: Annotated[str, Setting(_version)] = "3.5.30"
    """The version that the port reports. Clients select features by it, and kubeadm requires a
    minimum."""
    plaintext_needs_login: Annotated[bool, Setting(flag)] = False
    allow_no_certificate: Annotated[bool, Setting(flag)] = False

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
