"""Tries a TLS handshake to see whether a node rejects a certificate."""

from __future__ import annotations

import shutil
import ssl
from pathlib import Path

from tests.support.certificates import client_of


def copied(place: Path, name: str) -> Path:
    """Return a copy of the certificate of `name`, like one in a backup."""
    copy = place.parent / f"{name}-{len(list(place.parent.iterdir()))}"
    copy.mkdir()
    for file in ("ca.pem", f"{name}.pem", f"{name}.key"):
        shutil.copy(place / file, copy)
    return copy


def refusal(place: Path, own: Path, name: str) -> str | None:
    """Return why a node with the list in `place` rejects `name` with the files in `own`, or None if
    it does not."""
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(place / "ca.pem"))
    server.load_verify_locations(place / "crl.pem")
    server.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    server.verify_mode = ssl.CERT_REQUIRED
    server.load_cert_chain(place / "node1.pem", place / "node1.key")
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client_of(own, name).wrap_bio(back, there, server_hostname="node1"),
        server.wrap_bio(there, back, server_side=True),
    ]
    while ends:
        for end in list(ends):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLCertVerificationError as error:
                return error.verify_message
            ends.remove(end)
    return None
