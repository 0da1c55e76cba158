"""Runs openssl(1) to generate keys and certificates, which Python's `ssl` module cannot do.

These calls block, and raise CredentialsError.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from raftd import pem
from raftd.config.credentials import CredentialsError

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc")
TIMEOUT = 60.0
_DAYS = 36_500


def self_signed(name: str) -> tuple[bytes, str]:
    """Return a new self-signed certificate (DER) and its key (PEM). No file is written.

    `name` has only the characters of a node's name. The subject is unique, because OpenSSL finds a
    trusted certificate by it."""
    both = run(
        *("req", "-x509", "-config", os.devnull, *NEW_KEY, "-keyout", "-", "-days", str(_DAYS)),
        *("-subj", f"/CN={name}/OU={os.urandom(8).hex()}"),
        *("-addext", "basicConstraints=critical,CA:FALSE"),
    )
    try:
        (certificate,) = pem.blocks(both, pem.CERTIFICATE)
        (key,) = pem.blocks(both, pem.PRIVATE_KEY)
    except ValueError as error:
        raise CredentialsError("openssl did not print a key and a certificate") from error
    return certificate.der, key.text


def run(*words: str, directory: Path | None = None) -> str:
    """Run openssl and return its output."""
    program = shutil.which("openssl")
    if program is None:
        raise CredentialsError("openssl is not installed; run: apt install openssl")
    try:
        done = subprocess.run(  # noqa: S603 - our own words, and checked names
            [program, *words],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CredentialsError(f"cannot run openssl: {error}") from error
    if done.returncode != 0:
        raise CredentialsError(f"openssl cannot create a certificate:\n{done.stderr.strip()}")
    return done.stdout
