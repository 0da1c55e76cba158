"""Creates ca.issued for a CA from the first release, which did not keep this database."""

from __future__ import annotations

import ssl
import time
from pathlib import Path

from raftd import pem
from raftd.config import openssl, say
from raftd.config.credentials import CredentialsError

_SUBJECT = "/CN=ca"
"""Later CAs have a random part in their name. If their database is missing, it was lost."""


def adopt(place: Path) -> None:
    """Create ca.issued if `place` has a CA from the first release, and otherwise do nothing.

    Raises CredentialsError, OSError."""
    has = {name for name in ("ca.pem", "ca.key", "ca.issued", "crl.pem") if (place / name).exists()}
    if has != {"ca.pem", "ca.key"} or _fields(place / "ca.pem")["subject"] != _SUBJECT:
        return
    files = filter(_has_certificate, sorted(place.glob("*.pem")))
    lines = {
        each["serial"]: _line(each) for each in map(_fields, files) if each["issuer"] == _SUBJECT
    }
    new = place / "ca.issued.new"
    new.write_text("".join(lines.values()))
    new.replace(place / "ca.issued")
    say.warning(
        f"created {place}/ca.issued from the certificates in that directory; --revoke cannot revoke"
        " certificates that were replaced or deleted earlier"
    )


def _has_certificate(file: Path) -> bool:
    try:
        return bool(pem.blocks(file.read_bytes().decode(errors="replace"), pem.CERTIFICATE))
    except pem.PemError as error:
        raise CredentialsError(f"{file}: {error}; repair the file or move it away") from error


def _fields(file: Path) -> dict[str, str]:
    wanted = ("-serial", "-enddate", "-subject", "-issuer", "-nameopt", "compat")
    text = openssl.run("x509", "-in", str(file), "-noout", *wanted)
    return dict(line.split("=", 1) for line in text.splitlines())


def _line(fields: dict[str, str]) -> str:
    end = time.gmtime(ssl.cert_time_to_seconds(fields["notAfter"]))
    until = time.strftime("%y%m%d%H%M%SZ" if end.tm_year < 2050 else "%Y%m%d%H%M%SZ", end)
    return f"V\t{until}\t\t{fields['serial']}\tunknown\t{fields['subject']}\n"
