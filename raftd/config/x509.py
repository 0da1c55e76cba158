"""Reads the few fields of certificates and revocation lists that `ssl` does not show (RFC 5280).

Nothing here checks a signature. Each reader raises ValueError for bytes of another form.
"""

from __future__ import annotations

import binascii
import math
import os
import re
import ssl
import stringprep
import unicodedata
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any

import msgspec

_INTEGER, _UTC_TIME, _GENERALIZED_TIME, _SEQUENCE, _VERSION = 0x02, 0x17, 0x18, 0x30, 0xA0
NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""
_COMMON_NAME = b"\x55\x04\x03"
_MAX_TITLE = 64
_ENCODINGS = {
    0x0C: "utf-8",
    **dict.fromkeys((0x12, 0x13, 0x14, 0x16, 0x1A), "latin-1"),
    0x1C: "utf-32-be",
    0x1E: "utf-16-be",
}
"""Of the types of strings, by their tags. Like OpenSSL, this reads a TeletexString as Latin-1."""


class Certificate(msgspec.Struct, frozen=True):
    """Names are in a form in which equal names have equal bytes. Times are Unix seconds. `title` is
    the subject's common name, for people."""

    serial: bytes
    issuer: bytes
    subject: bytes
    key: bytes
    start: float = -math.inf
    end: float = math.inf
    title: str = ""


class RevocationList(msgspec.Struct, frozen=True):
    """Like `Certificate`. `title` is that of the issuer."""

    issuer: bytes
    start: float
    end: float
    serials: frozenset[bytes]
    title: str

    def contains(self, issued: Certificate) -> bool:
        return issued.issuer == self.issuer and issued.serial in self.serials


def blocks(pem: str, label: str) -> list[bytes]:
    """The DER form of each block with this label."""
    found = re.findall(rf"-----BEGIN {label}-----([\w+/=\s]+)-----END {label}-----", pem, re.ASCII)
    return [binascii.a2b_base64(each) for each in found]


def certificate(der: bytes) -> Certificate:
    fields = (value for tag, value in _signed(der) if tag != _VERSION)
    serial, _, issuer, validity, subject, key, *_ = fields
    start, end = (_time(*each) for each in _elements(validity))
    return Certificate(serial, _name(issuer), _name(subject), key, start, end, _title(subject))


def revocation_list(der: bytes) -> RevocationList:
    fields = _signed(der)
    _, issuer, *entries = (value for tag, value in fields if tag == _SEQUENCE)
    start, *end = (_time(*each) for each in fields if each[0] in {_UTC_TIME, _GENERALIZED_TIME})
    serials = frozenset(
        value
        for _, entry in _elements(b"".join(entries))
        for tag, value in _elements(entry)
        if tag == _INTEGER
    )
    return RevocationList(_name(issuer), start, min(end, default=math.inf), serials, _title(issuer))


def _time(tag: int, value: bytes) -> float:
    """Section 4.1.2.5."""
    text = value.decode()
    if tag == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()


def _name(der: bytes) -> bytes:
    """Section 7.1: encoding, case and repeated spaces do not count, nor the order in one part."""
    parts = [
        sorted((kind, _prepared(tag, value)) for kind, tag, value in _attributes(part))
        for _, part in _elements(der)
    ]
    return msgspec.msgpack.encode(parts)


def _prepared(tag: int, value: bytes) -> bytes:
    """RFC 4518, section 2. What is no text must be equal byte for byte."""
    try:
        text = value.decode(_ENCODINGS[tag])
    except (KeyError, UnicodeError):
        return bytes([0xFF, tag]) + value
    mapped = (stringprep.map_table_b2(each) for each in text if not _is_ignored(each))
    return " ".join(unicodedata.normalize("NFKC", "".join(mapped)).split()).encode()


def _is_ignored(character: str) -> bool:
    is_control = unicodedata.category(character) in {"Cc", "Cf"} and not character.isspace()
    return is_control or stringprep.in_table_b1(character)


def _title(name: bytes) -> str:
    """The last common name, or else the last value. It is safe to print."""
    values = [each for _, part in _elements(name) for each in _attributes(part)]
    chosen = [each for each in values if each[0] == _COMMON_NAME] or values
    text = "".join(v.decode(_ENCODINGS.get(tag, "ascii"), "replace") for _, tag, v in chosen[-1:])
    return "".join(each if each.isprintable() else "?" for each in text[:_MAX_TITLE])


def _attributes(part: bytes) -> Iterator[tuple[bytes, int, bytes]]:
    """The type of each attribute in one part of a name, and the tag and contents of its value."""
    for _, attribute in _elements(part):
        (_, kind), (tag, value) = _elements(attribute)
        yield kind, tag, value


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
    with os.fdopen(_memory_file(), "w") as file:
        file.write(text)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


def _memory_file() -> int:
    """Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("pem")
    # This Python was built against an old C library. The one with which it runs has the function.
    import ctypes  # noqa: PLC0415 - only then

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"pem", 1)  # MFD_CLOEXEC
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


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
