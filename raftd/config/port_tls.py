"""Reads and checks the certificate files that are configured for the etcd port."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from raftd import pem
from raftd.config import credentials, lifetimes, revocation, x509
from raftd.config.credentials import Credentials, CredentialsError
from raftd.config.etcd import Etcd

_REMEDY = "check the path in the configuration"


def read(settings: Etcd, peers_ca: Path | None) -> Credentials:
    """Read the port's files. An unset file has empty text. `ca_file` may contain revocation lists.

    Raises CredentialsError."""
    trusted = certificate = key = ""
    if settings.is_encrypted and settings.ca_file:
        trusted = _read_authorities(settings.ca_file, peers_ca)
    if settings.is_encrypted and settings.cert_file and settings.key_file:
        certificate, key = credentials.read_pair(settings.cert_file, settings.key_file, _REMEDY)
    return Credentials(trusted, certificate, key, settings.cert_file or Path(), revoked=trusted)


def lifetimes_of(settings: Etcd, files: Credentials) -> tuple[lifetimes.Lifetime, ...]:
    """Return the lifetimes of everything in `files`, the result of `read`."""
    ca_file = str(settings.ca_file)
    return (
        *lifetimes.of_chain(str(settings.cert_file), files.certificate),
        *lifetimes.of_authorities(ca_file, files.authority),
        *lifetimes.of_lists(ca_file, files.authority),
    )


def warnings(
    settings: Etcd, files: Credentials, others: Iterable[lifetimes.Lifetime], now: float
) -> list[str]:
    """Return the warnings about `files`, the result of `read`, and about the `others` in use."""
    ca_file = str(settings.ca_file)
    trusted = files.authority
    used = (*lifetimes_of(settings, files), *others)
    return [*lifetimes.warnings(used, now), *lifetimes.stray_lists(ca_file, trusted, trusted)]


def _read_authorities(file: Path, peers_ca: Path | None) -> str:
    text = credentials.read_authorities(file, pem.REVOCATION_LIST, remedy=_REMEDY)
    try:
        revocation.read(text)
        is_shared = is_of_peers(x509.blocks(text, pem.CERTIFICATE), peers_ca)
    except (ValueError, CredentialsError) as error:
        raise CredentialsError(f"{file}: has a corrupt certificate or revocation list") from error
    if is_shared:
        raise CredentialsError(
            f"{file}: clients must not use the members' CA ({peers_ca}) or a CA in its"
            " chain; use another CA, or remove ca_file from [etcd] and use `raftctl clients key`"
        )
    return text


def is_of_peers(certificates: Iterable[bytes], peers_ca: Path | None) -> bool:
    """Return whether any certificate shares its key with a CA in `peers_ca`, was issued by that
    CA, or has issued it. Raises ValueError for a corrupt certificate."""
    try:
        text = credentials.read_pem(peers_ca, pem.CERTIFICATE) if peers_ca else ""
    except CredentialsError:  # members that have their own keys by now do not need the file
        return False
    peers = [x509.certificate(each) for each in x509.blocks(text, pem.CERTIFICATE)]
    return any(
        own.key == other.key
        or own.subject != own.issuer == other.subject
        or other.subject != other.issuer == own.subject
        for own in map(x509.certificate, certificates)
        for other in peers
    )
