"""The reader for all PEM text (RFC 7468): certificates, private keys and revocation lists.

`extract` turns a file into canonical PEM, which is what raftd passes to OpenSSL and to other nodes.
`blocks` returns the decoded contents. Both follow OpenSSL:

* Text outside the blocks is ignored, whatever its encoding, and so are blocks of other kinds.
* A byte order mark, CRLF, trailing whitespace and the length of lines make no difference.
* A block with other text before its BEGIN marker, such as "#", is a comment.
* A corrupt block is an error. Skipping it could silently drop a revocation list.

Unlike OpenSSL, they also read an intact block that is indented or has lost its line breaks.
This module uses only the standard library, because raftctl imports it, too.
"""

from __future__ import annotations

import binascii
import codecs
import re
from collections.abc import Iterator
from itertools import zip_longest
from typing import NamedTuple

CERTIFICATE, REVOCATION_LIST, PRIVATE_KEY = "CERTIFICATE", "X509 CRL", "PRIVATE KEY"
"""The kinds of blocks. Each is named after its usual label."""
TRUSTED_CERTIFICATE = "TRUSTED CERTIFICATE"
"""The label of a certificate that is followed by OpenSSL's trust settings."""

_NAMES = {
    CERTIFICATE: "certificate",
    REVOCATION_LIST: "revocation list",
    PRIVATE_KEY: "private key",
}
_MARKER = re.compile(r"-----(BEGIN|END) ([A-Z0-9 ]+)-----")
_ENCRYPTION = re.compile(r"\s*(Proc-Type:[ -~]*)\n\s*(DEK-Info:[ -~]*)")
"""The headers of an encrypted key in the traditional format (RFC 1421, section 4.6.1)."""
_INVISIBLE = re.compile(r"[^!-~]+")
"""Whitespace, control characters and non-ASCII characters, such as a pasted no-break space."""
_BOM = "\ufeff"


class PemError(ValueError):
    """The text cannot be used. The message is worded to follow the name of the file."""


class Block(NamedTuple):
    label: str
    der: bytes
    headers: str = ""
    """The encryption headers of a key, with the empty line that ends them."""

    @property
    def text(self) -> str:
        """The block in canonical form: ASCII, LF, and lines of 64 characters."""
        lines = (binascii.b2a_base64(self.der[at : at + 48]) for at in range(0, len(self.der), 48))
        body = self.headers + b"".join(lines).decode()
        return f"-----BEGIN {self.label}-----\n{body}-----END {self.label}-----\n"


def extract(data: bytes, kind: str, *optional: str) -> str:
    """Return the blocks of these kinds in canonical form, and nothing else from the file.

    Raises PemError if one of those blocks is corrupt, or if there is no block of the first `kind`.
    """
    text = data.decode(errors="replace")
    found = blocks(text, kind)
    if not found:
        raise PemError(f"has no {_NAMES[kind]} in PEM format{_hint(data, kind)}")
    found += [block for each in optional for block in blocks(text, each)]
    return "".join(block.text for block in found)


def blocks(text: str, kind: str) -> list[Block]:
    """Return the blocks of one kind, in their order. Raises PemError if one of them is corrupt."""
    return [*_blocks(text.replace("\r\n", "\n").replace("\r", "\n"), kind)]


def _blocks(text: str, kind: str) -> Iterator[Block]:
    markers = [*_MARKER.finditer(text)]
    previous_end = 0
    for begin, end in zip_longest(markers, markers[1:]):
        indentation = text[previous_end : begin.start()].rpartition("\n")[2].replace(_BOM, "")
        previous_end = begin.end()
        if begin[1] != "BEGIN" or _kind(begin[2]) != kind or indentation.strip():
            continue
        body = text[begin.end() : end.start() if end else None]
        try:
            yield _decode(begin[2], body, is_closed=bool(end) and end.groups() == ("END", begin[2]))
        except PemError as error:
            is_alone_on_its_line = not indentation and not _visible(body.partition("\n")[0])
            if is_alone_on_its_line:  # otherwise the marker is only mentioned in a comment
                line = text.count("\n", 0, begin.start()) + 1
                raise PemError(f"has a corrupt {_NAMES[kind]} at line {line} ({error})") from None


def _kind(label: str) -> str:
    if label in {"X509 CERTIFICATE", TRUSTED_CERTIFICATE}:
        return CERTIFICATE
    return PRIVATE_KEY if label.endswith(f" {PRIVATE_KEY}") else label


def _decode(label: str, body: str, *, is_closed: bool) -> Block:
    """Decode the text between two markers. Raises PemError."""
    if not is_closed:
        raise PemError("its END line is missing")
    headers = ""
    if _kind(label) == PRIVATE_KEY and (found := _ENCRYPTION.match(body)):
        headers = f"{found[1]}\n{found[2]}\n\n"
        body = body[found.end() :]
    try:
        der = binascii.a2b_base64(_visible(body), strict_mode=True)
    except binascii.Error:
        raise PemError("it is not valid base64") from None
    if not der:
        raise PemError("it is empty")
    return Block(CERTIFICATE if label == "X509 CERTIFICATE" else label, der, headers)


def _visible(text: str) -> str:
    return _INVISIBLE.sub("", text)


def _hint(data: bytes, kind: str) -> str:
    """Name the likely reason why a file has no block of this kind, if there is one."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"-\0-\0-\0" in data:
        return " (it is in UTF-16; save it as UTF-8)"
    if data.startswith((b"\x30\x81", b"\x30\x82", b"\x30\x77")):  # how an ASN.1 sequence begins
        command = {CERTIFICATE: "x509", REVOCATION_LIST: "crl", PRIVATE_KEY: "pkey"}[kind]
        return f" (it looks like DER; convert it with `openssl {command} -inform DER`)"
    if f"-----BEGIN {kind}-----".encode() in data:
        return " (the BEGIN marker must be alone on its line)"
    return ""
