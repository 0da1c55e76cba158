"""Manages a certificate authority (CA) in a directory: `create`, `issue` and `revoke`.

The calls block, and raise CredentialsError or OSError. The files are:

    ca.pem, ca.key          the certificate and the key of the CA
    ca.issued               openssl's database of all issued certificates: see `revoke`
    NAME.pem, NAME.key      the certificate and the key of the node NAME
    crl.pem                 the revocation list, if any certificate has been revoked
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import pwd
import secrets
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftd.config import credentials, openssl
from raftd.config.credentials import CredentialsError

AUTHORITY_DAYS = 7300
NODE_DAYS = 3650
BACKDATED_S = 86_400
"""Certificates are valid from this long ago, so that hosts with a slow clock accept them."""
NAME = "ca"
_FORM = """\
[req]
distinguished_name = name
prompt = no
[name]
CN = {name}
[issuing]
database = issued
unique_subject = no
new_certs_dir = .
serial = serial
default_md = sha256
policy = any_name
[any_name]
commonName = supplied
[authority]
basicConstraints = critical, CA:TRUE, pathlen:0
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[node]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = {hosts}
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
[server]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth
subjectAltName = {hosts}
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
"""
_ALWAYS = "19700101000000Z", "99991231235959Z"
# The positions of fields in a line of openssl's database. See `revoke`.
_STATE = 0
_REVOKED_AT = 2
_SUBJECT = 5


class NotIssued(CredentialsError):
    """The CA has not issued a certificate for this name."""


def create(place: Path, days: int | None = AUTHORITY_DAYS) -> None:
    """Create the CA. If `days` is None, it is valid at all times, even if the clock is wrong."""
    _make(place, NAME, "authority", days, "-selfsign", "-keyfile", "key")


def issue(place: Path, name: str, days: int) -> None:
    """Generate a key and a certificate for `name`, which must be a valid node name."""
    _make(place, name, "node", days, *_signer(place))


def issue_for_server(place: Path, name: str, hosts: Sequence[str], days: int) -> None:
    """Generate a key and a server certificate for `hosts`: valid host names or IP addresses."""
    _make(place, name, "server", days, *_signer(place), hosts=hosts)


def _signer(place: Path) -> tuple[str, ...]:
    return "-cert", str(place / "ca.pem"), "-keyfile", str(place / "ca.key")


def _make(
    place: Path, name: str, kind: str, days: int | None, *signer: str, hosts: Sequence[str] = ()
) -> None:
    """Write `place`/`name`.pem and .key. If root calls this, a node's key is given to the service
    user, if that user exists."""
    start, end = _ALWAYS if days is None else (_time(-BACKDATED_S), _time(days * 86_400))
    times = ("-startdate", start, "-enddate", end)
    # A revocation list identifies its CA by name, so each CA needs a unique name.
    subject = name if name != NAME else f"{name}-{secrets.token_hex(8)}"
    with _scratch(place, subject, hosts) as scratch:
        wanted = "req -new -config form"
        openssl.run(
            *wanted.split(),
            *openssl.NEW_KEY,
            "-keyout",
            "key",
            "-out",
            "request",
            directory=scratch,
        )
        sign = f"ca -batch -notext -config form -name issuing -create_serial -extensions {kind}"
        openssl.run(
            *sign.split(), *times, *signer, "-in", "request", "-out", "pem", directory=scratch
        )
        for file, mode in (("pem", 0o644), ("key", 0o600)):
            (scratch / file).chmod(mode)
        if kind == "node" and os.geteuid() == 0:
            with contextlib.suppress(KeyError):  # the Debian package is not installed
                os.chown(scratch / "key", pwd.getpwnam(credentials.SERVICE_USER).pw_uid, 0)
                (scratch / "key").chmod(0o400)
        # The database first: a certificate that is not in it cannot be revoked.
        (scratch / "issued").replace(place / "ca.issued")
        for suffix in ("key", "pem"):
            (scratch / suffix).replace(place / f"{name}.{suffix}")


def revoke(place: Path, names: tuple[str, ...]) -> None:
    """Mark the certificates of `names` as revoked in openssl's database, and write the new list.

    A line of the database has these fields, separated by tabs: V (valid) or R (revoked), end, time
    of revocation, serial number, file, subject.
    """
    database = place / "ca.issued"
    lines = [line.split("\t") for line in database.read_text().splitlines()]
    for name in names:
        issued = [line for line in lines if line[_SUBJECT] == f"/CN={name}"]
        if not issued:
            raise NotIssued(f"{database}: this CA has not issued a certificate for {name}")
        for line in issued:
            if line[_STATE] == "V":
                line[_STATE] = "R"
                line[_REVOKED_AT] = _time(-BACKDATED_S)[2:]  # the year has two digits here
    with _scratch(place, NAME) as scratch:
        (scratch / "issued").write_text("".join("\t".join(line) + "\n" for line in lines))
        # The list never expires, so nobody has to renew it.
        times = ("-crl_lastupdate", _time(-BACKDATED_S), "-crl_nextupdate", "99991231235959Z")
        listing = "ca -gencrl -config form -name issuing -out list"
        openssl.run(*listing.split(), *times, *_signer(place), directory=scratch)
        (scratch / "issued").replace(database)
        (scratch / "list").replace(place / "crl.pem")
    for name in names:
        for suffix in ("pem", "key"):
            (place / f"{name}.{suffix}").unlink(missing_ok=True)


@contextlib.contextmanager
def _scratch(place: Path, name: str, hosts: Sequence[str] = ()) -> Iterator[Path]:
    """Yield a temporary directory with openssl's configuration for `name` and a database copy."""
    with tempfile.TemporaryDirectory(dir=place, prefix=".new-") as directory:
        scratch = Path(directory)
        names = (f"{'IP' if _is_ip(each) else 'DNS'}:{each}" for each in hosts or [name])
        form = _FORM.format(name=name, hosts=",".join(names))
        (scratch / "form").write_text(form)
        (scratch / "issued").touch()
        with contextlib.suppress(FileNotFoundError):
            shutil.copyfile(place / "ca.issued", scratch / "issued")
        yield scratch


def _time(seconds: int) -> str:
    """Return the time `seconds` from now, in openssl's format."""
    return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds))


def _is_ip(name: str) -> bool:
    """Return whether `name` is an IP address, which TLS compares as such (RFC 6125, 1.7.2)."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
