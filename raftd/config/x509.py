"""Reads the few fields of certificates and revocation lists that `ssl` does not show (RFC 5280).

Nothing here checks a signature. Each parser raises ValueError for malformed input.
"""

from __future__ import annotations

import ctypes
import math
import os
import ssl
import stringprep
import unicodedata
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any

import msgspec

from raftd import pem

# The tags of ASN.1 elements.
_INTEGER = 0x02
_UTC_TIME = 0x17
_GENERALIZED_TIME = 0x18
_SEQUENCE = 0x30
_VERSION = 0xA0

_MFD_CLOEXEC = 1

NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""
_COMMON_NAME = b"\x55\x04\x03"
_MAX_TITLE = 64
_REJECTED_USES = 0xA0
_TLS_USES = {bytes.fromhex("2b06010505070301"), bytes.fromhex("2b06010505070302")}
_ANY_USE = bytes.fromhex("551d2500")
"""The object identifiers serverAuth, clientAuth and anyExtendedKeyUsage (section 4.2.1.12)."""
_ENCODINGS = {
    0x0C: "utf-8",
    **dict.fromkeys((0x12, 0x13, 0x14, 0x16, 0x1A), "latin-1"),
    0x1C: "utf-32-be",
    0x1E: "utf-16-be",
}
"""The encodings of ASN.1 string types, by tag. As in OpenSSL, a TeletexString is Latin-1."""


class Certificate(msgspec.Struct, frozen=True):
    """The fields of a certificate. Names are normalized, so equal names have equal bytes. Times are
    Unix seconds. `title` is the subject's common name, for display."""

    serial: bytes
    issuer: bytes
    subject: bytes
    key: bytes
    start: float = -math.inf
    end: float = math.inf
    title: str = ""


class RevocationList(msgspec.Struct, frozen=True):
    """The fields of a revocation list, encoded as in `Certificate`. `title` names the issuer."""

    issuer: bytes
    start: float
    end: float
    serials: frozenset[bytes]
    title: str

    def contains(self, issued: Certificate) -> bool:
        return issued.issuer == self.issuer and issued.serial in self.serials


def blocks(text: str, kind: str) -> list[bytes]:
    """Return the DER form of each certificate or revocation list in a PEM text.

    raftd cannot apply the trust settings of a TRUSTED CERTIFICATE, so it omits such a certificate
    unless the settings allow both ends of a TLS connection."""
    ders = []
    for block in pem.blocks(text, kind):
        if block.label != pem.TRUSTED_CERTIFICATE:
            ders.append(block.der)
            continue
        _, certificate_end = _span(block.der, 0)
        settings = block.der[certificate_end:]
        if _allows_tls(settings):
            ders.append(block.der.removesuffix(settings))
    return ders


def _allows_tls(settings: bytes) -> bool:
    """Return whether trust settings allow both ends of a TLS connection.

    The settings are OpenSSL's X509_CERT_AUX: optional lists of trusted and of rejected uses."""
    trusted = _TLS_USES
    rejected: set[bytes] = set()
    for _, fields in _elements(settings):
        for tag, value in _elements(fields):
            if tag == _SEQUENCE:
                trusted = {use for _, use in _elements(value)}
            elif tag == _REJECTED_USES:
                rejected = {use for _, use in _elements(value)}
    is_trusted = _ANY_USE in trusted or trusted >= _TLS_USES
    is_rejected = _ANY_USE in rejected or not rejected.isdisjoint(_TLS_USES)
    return is_trusted and not is_rejected


def certificate(der: bytes) -> Certificate:
    """Parse a certificate (section 4.1)."""
    fields = (value for tag, value in _signed(der) if tag != _VERSION)
    serial, _, issuer, validity, subject, key, *_ = fields
    start, end = (_time(tag, value) for tag, value in _elements(validity))
    return Certificate(serial, _name(issuer), _name(subject), key, start, end, _title(subject))


def revocation_list(der: bytes) -> RevocationList:
    """Parse a revocation list (section 5.1). Its end and its entries are optional."""
    fields = _signed(der)
    sequences = [value for tag, value in fields if tag == _SEQUENCE]
    _algorithm, issuer, *entries = sequences
    times = [_time(tag, value) for tag, value in fields if tag in {_UTC_TIME, _GENERALIZED_TIME}]
    start, *next_update = times
    end = min(next_update, default=math.inf)
    serials = set()
    for _, entry in _elements(b"".join(entries)):
        for tag, value in _elements(entry):
            if tag == _INTEGER:
                serials.add(value)
    return RevocationList(_name(issuer), start, end, frozenset(serials), _title(issuer))


def _time(tag: int, value: bytes) -> float:
    """Convert a UTCTime or GeneralizedTime to Unix seconds (section 4.1.2.5)."""
    text = value.decode()
    if tag == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()


def _name(der: bytes) -> bytes:
    """Normalize a distinguished name for comparison (section 7.1).

    Encoding, case, repeated spaces and the order of attributes within one part are ignored."""
    parts = []
    for _, part in _elements(der):
        attributes = [(kind, _prepared(tag, value)) for kind, tag, value in _attributes(part)]
        parts.append(sorted(attributes))
    return msgspec.msgpack.encode(parts)


def _prepared(tag: int, value: bytes) -> bytes:
    """Normalize a string (RFC 4518, section 2). Other values are compared byte for byte."""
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
    """Return the last common name, or else the last value, in a form that is safe to print."""
    last_value = ""
    last_common_name = None
    for _, part in _elements(name):
        for kind, tag, value in _attributes(part):
            last_value = value.decode(_ENCODINGS.get(tag, "ascii"), "replace")
            if kind == _COMMON_NAME:
                last_common_name = last_value
    text = last_value if last_common_name is None else last_common_name
    return "".join(char if char.isprintable() else "?" for char in text[:_MAX_TITLE])


def _attributes(part: bytes) -> Iterator[tuple[bytes, int, bytes]]:
    """Yield the type, value tag and value contents of each attribute in one part of a name."""
    for _, attribute in _elements(part):
        (_, kind), (tag, value) = _elements(attribute)
        yield kind, tag, value


def common_names(details: Mapping[str, Any]) -> list[str]:
    """Return the subject's common names. `details` is the result of `getpeercert`."""
    names = []
    for part in details["subject"]:
        for key, value in part:
            if key == "commonName":
                names.append(value)
    return names


def load_key(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Load a PEM certificate and key into `context`. Raises OSError, including ssl.SSLError."""
    with as_file(f"{certificate}\n{key}") as file:
        context.load_cert_chain(file, password="")


@contextmanager
def as_file(text: str) -> Iterator[str]:
    """Yield the path of an in-memory file, because `ssl` reads keys and lists only from files."""
    with os.fdopen(_memory_file(), "w") as file:
        file.write(text)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


def _memory_file() -> int:
    """Create an in-memory file and return its descriptor. Raises OSError."""
    # Python lacks os.memfd_create if it was built for an old C library, as conda-forge's is.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"pem", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def _signed(der: bytes) -> list[tuple[int, bytes]]:
    """Return the fields that the signature covers."""
    ((_, whole),) = _elements(der)
    (_, fields), _, _ = _elements(whole)
    return list(_elements(fields))


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and contents of each element (X.690, section 8.1)."""
    at = 0
    while at < len(der):
        start, end = _span(der, at)
        yield der[at], der[start:end]
        at = end


def _span(der: bytes, at: int) -> tuple[int, int]:
    """Return where the contents of the element at offset `at` start and end."""
    _, size = der[at : at + 2]
    at += 2
    if size > 0x80:
        digits = size - 0x80
        size = int.from_bytes(der[at : at + digits])
        at += digits
    elif size == 0x80:
        raise ValueError("an element has no length")
    if at + size > len(der):
        raise ValueError("an element is truncated")
    return at, at + size
