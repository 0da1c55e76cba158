"""`Trust`: which certificates a node accepts. These are plain values; tls.py applies them.

A certificate is accepted if it is listed, byte for byte, or if the CA of [tls] has signed it.
Certificates are in DER form.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

import msgspec


class VerifiedPeer(msgspec.Struct, frozen=True):
    """The member at the other end of an encrypted connection."""

    name: str
    certificate: bytes = b""
    """The listed certificate that it presented. Empty if it presented one from the CA."""


class Trust(msgspec.Struct, frozen=True):
    listed: Mapping[bytes, str] = {}
    """The member that each certificate belongs to. Dates and names inside it are ignored."""
    by_authority: frozenset[str] | None = None
    """The members that may present a certificate from the CA. None allows any name."""

    def accepts(self, other: VerifiedPeer) -> bool:
        if other.certificate:
            return self.listed.get(other.certificate) == other.name
        return self.by_authority is None or other.name in self.by_authority


class OwnKey(msgspec.Struct, frozen=True):
    """A node's self-signed certificate, and its private key in PEM form."""

    certificate: bytes
    key: str

    def __repr__(self) -> str:
        return f"<key of the certificate {fingerprint(self.certificate).hex()}>"


def fingerprint(certificate: bytes) -> bytes:
    return hashlib.sha256(certificate).digest()
