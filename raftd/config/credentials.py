"""The certificates for TLS between nodes: `load` reads and checks the PEM files (RFC 7468).

Each member has a certificate from the cluster's own authority. It contains the name of the member,
not its address: as common name, and in the subjectAltName, which nodes of raftd 0.1 check when they
connect. One certificate works for both ends.
"""

from __future__ import annotations

import os
import pwd
import ssl
import stat
import time
from pathlib import Path

import msgspec

from raftd.config import lifetimes, x509

_UNTIMELY = {9, 10}
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and _HAS_EXPIRED."""
SERVICE_USER = "raftd"
"""The user that runs the package's nodes. Its group may use their sockets, but not their keys."""


class CredentialsError(Exception):
    """The files cannot be used; the message says which, why, and what to do."""


class _OtherName(Exception):
    """The certificate has another common name: the message."""


class TlsFiles(msgspec.Struct, frozen=True):
    ca_file: Path
    cert_file: Path
    key_file: Path

    @property
    def crl_file(self) -> Path:
        """The authority's list of revoked certificates, if there is one."""
        return self.ca_file.with_name("crl.pem")


class Credentials(msgspec.Struct, frozen=True):
    """The contents of the files.

    `file` contains the certificate. `untimely` says why it was not valid when it was read; a wrong
    clock may be the reason. `revoked` is the authority's list of revoked certificates, which stays
    in use when it has expired. `name` is that of the node.
    """

    authority: str
    certificate: str
    key: str
    file: Path
    untimely: str = ""
    revoked: str | None = None
    name: str = ""

    @property
    def texts(self) -> tuple[str, str, str, str | None]:
        """The parts that are used for connections."""
        return self.authority, self.certificate, self.key, self.revoked

    @property
    def warning(self) -> str | None:
        """A problem that somebody should solve, or None."""
        used = (
            *lifetimes.of_chain(str(self.file), self.certificate),
            *lifetimes.of_authorities("ca_file in [tls]", self.authority),
            *lifetimes.of_lists("crl.pem", self.revoked or ""),
        )
        found = lifetimes.warnings(used, time.time())
        if self.untimely and not found:
            found = [f"{self.file}: {self.untimely}: renew it, or set the host's clock"]
        stray = lifetimes.stray_lists(
            "crl.pem", self.revoked or "", self.authority + self.certificate
        )
        return lifetimes.summary([*found, *stray])


def is_certifiable(name: str) -> bool:
    """True if there can be a certificate for this node. No part between dots may be empty, except
    the last one."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        client.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname=name)
    except ValueError:
        return False
    return True


def give_key(key: Path, user: str) -> str:
    """The commands that make `key` readable for `user` only."""
    return f"chown {user} {key}; chmod 400 {key}"


def load(files: TlsFiles, name: str) -> Credentials:
    """Read the files of the node `name`, and test them in a handshake with itself.

    Raises CredentialsError, but not for a certificate that has expired or is not valid yet.
    """
    authority, certificate, key = map(read_pem, (files.ca_file, files.cert_file, files.key_file))
    demand_private(files.key_file)
    revoked = read_pem(files.crl_file) if files.crl_file.exists() else None
    own = Credentials(authority, certificate, key, files.cert_file, revoked=revoked, name=name)
    try:
        # An expired list stays in use, so the dates are tested without it.
        if revoked is not None:
            _try_out(files, name, with_list=True)
        _try_out(files, name, with_list=False)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in _UNTIMELY:
            return msgspec.structs.replace(own, untimely=error.verify_message)
        raise CredentialsError(
            f"{files.cert_file}: peers would reject it: {error.verify_message.rstrip('.')}; it must"
            f" be for {name}, and made with the authority in {files.ca_file}"
        ) from error
    except _OtherName as error:
        raise CredentialsError(
            f"{files.cert_file}: peers would reject it: its common name is {str(error)!r}, not"
            f" {name}"
        ) from error
    except ssl.SSLError as error:
        raise CredentialsError(f"{files.cert_file}: cannot be used: {error}") from error
    except ValueError as error:  # such as "a..b"
        raise CredentialsError(
            f"{files.cert_file}: {name!r} cannot be used in a certificate; choose another name"
        ) from error
    return own


def read_pem(
    path: Path, remedy: str = "copy it from the host where you ran `raftd certificates`"
) -> str:
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # opening a FIFO would block
            raise CredentialsError(f"{path}: is not a regular file; give the path of the PEM file")
        return path.read_text(encoding="ascii")
    except PermissionError as error:
        raise CredentialsError(
            f"{path}: this node may not read it; run: chown {_user()} {path}"
        ) from error
    except OSError as error:
        raise CredentialsError(f"{path}: cannot be read ({error.strerror}); {remedy}") from error
    except UnicodeDecodeError as error:
        raise CredentialsError(f"{path}: is not a PEM file") from error


def demand_private(key: Path) -> None:
    """The group root may have access: systemd's LoadCredential= creates such files."""
    found = key.stat()
    if found.st_mode & 0o007 or (found.st_mode & 0o070 and found.st_gid != 0):
        raise CredentialsError(
            f"{key}: other users may read this key; run: {give_key(key, _user())}"
        )


def _user() -> str:
    """The user that runs this node. If root calls this, it is the service user."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name if os.geteuid() != 0 else SERVICE_USER
    except KeyError:
        return str(os.geteuid())


def context_of(protocol: int, files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.load_verify_locations(files.ca_file)
    except ssl.SSLError as error:
        raise CredentialsError(f"{files.ca_file}: has no certificate in PEM format") from error
    load_pair(context, files.cert_file, files.key_file)
    return context


def load_pair(context: ssl.SSLContext, cert_file: Path, key_file: Path) -> None:
    try:
        context.load_cert_chain(cert_file, key_file, password=lambda: "")
    except ssl.SSLError as error:
        raise CredentialsError(
            f"{key_file}: is not the key of {cert_file}, has a password, or is not PEM"
            f" ({error.reason})"
        ) from error


def _refuse_revoked(context: ssl.SSLContext, file: Path) -> None:
    try:
        context.load_verify_locations(file)
    except ssl.SSLError as error:
        raise CredentialsError(
            f"{file}: has no list of revoked certificates in PEM format"
        ) from error
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF | x509.NO_CHECK_TIME


def _try_out(files: TlsFiles, name: str, *, with_list: bool) -> None:
    """Raises ssl.SSLError, _OtherName, CredentialsError if the node would not accept itself."""
    server, client = (
        context_of(protocol, files)
        for protocol in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)
    )
    if with_list:
        for context in (server, client):
            _refuse_revoked(context, files.crl_file)
    certificate = shake_hands(server, client, name).getpeercert()
    assert certificate is not None
    common_names = x509.common_names(certificate)
    if common_names != [name]:
        raise _OtherName(", ".join(common_names))


def shake_hands(
    server: ssl.SSLContext, client: ssl.SSLContext, name: str | None = None
) -> ssl.SSLObject:
    """Connect the two in memory and return the client's end. Raises ssl.SSLError if one refuses."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = client.wrap_bio(back, there, server_hostname=name)
    unfinished = [dialling, server.wrap_bio(there, back, server_side=True)]
    while unfinished:
        for end in list(unfinished):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            unfinished.remove(end)
    return dialling
