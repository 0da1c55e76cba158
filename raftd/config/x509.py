"""Reads the few fields of certificates and revocation lists that `ssl` does not show (RFC 5280).

Nothing here checks a signature. Each reader raises ValueError for bytes of another form.
"""

from __future__ import annotations

import binascii
import os
import re
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec

_INTEGER, _UTC_TIME, _GENERALIZED_TIME, _SEQUENCE, _VERSION = 0x02, 0x17, 0x18, 0x30, 0xA0


class Certificate(msgspec.Struct, frozen=True):
    serial: bytes
    issuer: bytes
    subject: bytes
    key: bytes


class RevocationList(msgspec.Struct, frozen=True):
    """Times are YYYYMMDDHHMMSS. `expires` is empty if the list does not say."""

    issuer: bytes
    made: str
    expires: str
    serials: frozenset[bytes]

    def contains(self, issued: Certificate) -> bool:
        return issued.issuer == self.issuer and issued.serial in self.serials

    def has_expired(self, now: float) -> bool:
        return "" < self.expires < time.strftime("%Y%m%d%H%M%S", time.gmtime(now))


def blocks(pem: str, label: str) -> list[bytes]:
    """The DER form of each block with this label."""
    found = re.findall(rf"-----BEGIN {label}-----([\w+/=\s]+)-----END {label}-----", pem, re.ASCII)
    return [binascii.a2b_base64(each) for each in found]


def certificate(der: bytes) -> Certificate:
    fields = (value for tag, value in _signed(der) if tag != _VERSION)
    serial, _, issuer, _, subject, key, *_ = fields
    return Certificate(serial, issuer, subject, key)


def revocation_list(der: bytes) -> RevocationList:
    fields = _signed(der)
    _, issuer, *entries = (value for tag, value in fields if tag == _SEQUENCE)
    made, *expires = (
        ("20" if tag == _UTC_TIME else "") + value.decode().removesuffix("Z")
        for tag, value in fields
        if tag in {_UTC_TIME, _GENERALIZED_TIME}
    )
    serials = frozenset(
        value
        for _, entry in _elements(b"".join(entries))
        for tag, value in _elements(entry)
        if tag == _INTEGER
    )
    return RevocationList(issuer, made, "".join(expires), serials)


def common_names(details: Mapping[str, Any]) -> list[str]:
    """`details` is what `getpeercert` returns."""
    return [value for part in details["subject"] for key, value in part if key == "commonName"]


def load_key(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Both are in PEM form. Raises OSError, which includes ssl.SSLError."""
    with as_file(f"{certificate}\n{key}") as file:
        context.load_cert_chain(file, password="")


@contextmanager
def as_file(text: str) -> Iterator[str]:
    """The path of a file in memory, because Python's ssl reads keys and lists only from files."""
    with os.fdopen(os.memfd_create("pem"), "w") as file:
        file.write(text)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


def _signed(der: bytes) -> list[tuple[int, bytes]]:
    """The fields that the signature covers."""
    ((_, whole),) = _elements(der)
    (_, fields), _, _ = _elements(whole)
    return list(_elements(fields))


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """The tag and contents of each element (X.690, section 8.1)."""
    at = 0
    while at < len(der):
        tag, size = der[at : at + 2]
        at += 2
        if size > 0x80:
            digits = size - 0x80
            size = int.from_bytes(der[at : at + digits])
            at += digits
        elif size == 0x80:
            raise ValueError("an element has no length")
        if at + size > len(der):
            raise ValueError("an element is cut off")
        yield tag, der[at : at + size]
        at += size
