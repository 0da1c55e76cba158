"""The certificates for TLS between nodes: `load` reads and checks the PEM files (RFC 7468).

Each member has a certificate from the cluster's own CA. It contains the name of the member,
not its address: as common name, and in the subjectAltName. One certificate works for both ends.
"""

from __future__ import annotations

import os
import pwd
import ssl
import stat
import time
from pathlib import Path

import msgspec

from raftd import pem
from raftd.config import lifetimes, x509

_VALIDITY_ERRORS = {9, 10}
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and _HAS_EXPIRED."""
_COPY = "copy it from the host where you ran `raftd certificates`"
SERVICE_USER = "raftd"
"""The user that runs the package's nodes. Its group may use their sockets, but not their keys."""


class CredentialsError(Exception):
    """The files cannot be used; the message says which, why, and what to do."""


class _OtherName(Exception):
    """The certificate has an unexpected common name, which is the exception's message."""


class TlsFiles(msgspec.Struct, frozen=True):
    ca_file: Path
    cert_file: Path
    key_file: Path

    @property
    def crl_file(self) -> Path:
        """The path of the CA's revocation list. The file may not exist."""
        return self.ca_file.with_name("crl.pem")


class Credentials(msgspec.Struct, frozen=True):
    """The contents of the files, in canonical PEM form.

    `file` contains the certificate. `untimely` says why it was not valid when it was read; a wrong
    clock may be the reason. `revoked` is the CA's revocation list, which stays in use after it has
    expired. `name` is the name of the node.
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
    def _lifetimes(self) -> tuple[lifetimes.Lifetime, ...]:
        return (
            *lifetimes.of_chain(str(self.file), self.certificate),
            *lifetimes.of_authorities("ca_file in [tls]", self.authority),
            *lifetimes.of_lists("crl.pem", self.revoked or ""),
        )

    @property
    def has_failed(self) -> bool:
        """Whether the certificate or a CA has expired or is not yet valid."""
        return bool(self.untimely) or lifetimes.any_failed(self._lifetimes, time.time())

    @property
    def warning(self) -> str | None:
        """A problem with these files that an administrator should fix, or None."""
        found = lifetimes.warnings(self._lifetimes, time.time())
        if self.untimely and not found:
            found = [f"{self.file}: {self.untimely}: renew it, or correct the host's clock"]
        stray = lifetimes.stray_lists(
            "crl.pem", self.revoked or "", self.authority + self.certificate
        )
        return lifetimes.summary([*found, *stray])


def is_certifiable(name: str) -> bool:
    """Return whether a node name can be used in a certificate. No part between dots may be empty,
    except the last one."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        client.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname=name)
    except ValueError:
        return False
    return True


def give_key(key: Path, user: str) -> str:
    """Return the shell commands that make `key` readable only by `user`."""
    return f"chown {user} {key}; chmod 400 {key}"


def load(files: TlsFiles, name: str) -> Credentials:
    """Read the files of the node `name`, and test them in a handshake with itself.

    Raises CredentialsError, but not for a certificate that has expired or is not valid yet.
    """
    authority = read_authorities(files.ca_file)
    certificate, key = read_pair(files.cert_file, files.key_file)
    revoked = read_pem(files.crl_file, pem.REVOCATION_LIST) if files.crl_file.exists() else None
    own = Credentials(authority, certificate, key, files.cert_file, revoked=revoked, name=name)
    try:
        # An expired list stays in use, so the dates are tested without it.
        if revoked is not None:
            _self_test(own, files.crl_file)
        _self_test(own, None)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in _VALIDITY_ERRORS:
            return msgspec.structs.replace(own, untimely=error.verify_message)
        raise CredentialsError(
            f"{files.cert_file}: peers would reject it: {error.verify_message.rstrip('.')}; it must"
            f" be issued for {name} by the CA in {files.ca_file}"
        ) from error
    except _OtherName as error:
        raise CredentialsError(
            f"{files.cert_file}: peers would reject it: its common name is {str(error)!r}, not"
            f" {name}"
        ) from error
    except OSError as error:  # includes ssl.SSLError
        raise CredentialsError(f"{files.cert_file}: cannot be used: {error}") from error
    except ValueError as error:  # such as "a..b"
        raise CredentialsError(
            f"{files.cert_file}: {name!r} cannot be used in a certificate; choose another name"
        ) from error
    return own


def read_pem(path: Path, *kinds: str, remedy: str = _COPY) -> str:
    """Return the file's blocks of these kinds (see `pem.extract`). Raises CredentialsError."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # opening a FIFO would block
            raise CredentialsError(f"{path}: is not a regular file; give the path of the PEM file")
        return pem.extract(path.read_bytes(), *kinds)
    except PermissionError as error:
        raise CredentialsError(
            f"{path}: permission denied; the user {node_user()} must be able to read it: check the"
            f" owners and modes with `namei -l {path}`"
        ) from error
    except OSError as error:
        raise CredentialsError(f"{path}: cannot be read ({error.strerror}); {remedy}") from error
    except pem.PemError as error:
        raise CredentialsError(f"{path}: {error}; {remedy}") from error


def read_authorities(path: Path, *optional: str, remedy: str = _COPY) -> str:
    """Read a file of CA certificates, which may have blocks of the `optional` kinds as well.

    Raises CredentialsError."""
    text = read_pem(path, pem.CERTIFICATE, *optional, remedy=remedy)
    try:
        found = x509.blocks(text, pem.CERTIFICATE)
        if not found:
            raise CredentialsError(
                f"{path}: its trust settings do not allow both TLS servers and clients; to use the"
                " certificate anyway, remove them with `openssl x509 -in FILE -out NEW`"
            )
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(cadata=b"".join(found))
    except (ssl.SSLError, ValueError) as error:
        raise CredentialsError(f"{path}: has a corrupt certificate; {remedy}") from error
    return text


def read_pair(cert_file: Path, key_file: Path, remedy: str = _COPY) -> tuple[str, str]:
    """Read a certificate chain and its key, and check that they match. Raises CredentialsError."""
    certificate = read_pem(cert_file, pem.CERTIFICATE, remedy=remedy)
    key = read_pem(key_file, pem.PRIVATE_KEY, remedy=remedy)
    require_private(key_file)
    try:
        x509.load_key(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), certificate, key)
    except ssl.SSLError as error:
        raise CredentialsError(
            f"{key_file}: does not match {cert_file}, is protected by a password, or one of the"
            f" two files is corrupt ({error.reason})"
        ) from error
    except OSError as error:
        raise CredentialsError(f"{key_file}: cannot be loaded ({error.strerror})") from error
    return certificate, key


def require_private(key: Path) -> None:
    """Raise CredentialsError if other users can access `key`.

    The group root may have access, because systemd's LoadCredential= creates such files."""
    found = key.stat()
    if found.st_mode & 0o007 or (found.st_mode & 0o070 and found.st_gid != 0):
        raise CredentialsError(
            f"{key}: other users can read this key; run: {give_key(key, node_user())}"
        )


def node_user() -> str:
    """Return the user that runs this node, which is the service user if the caller is root."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name if os.geteuid() != 0 else SERVICE_USER
    except KeyError:
        return str(os.geteuid())


def context_of(protocol: int, own: Credentials) -> ssl.SSLContext:
    """Return a context that presents the node's certificate and trusts its CA. Raises OSError."""
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=b"".join(x509.blocks(own.authority, pem.CERTIFICATE)))
    x509.load_key(context, own.certificate, own.key)
    return context


def refuse_revoked(context: ssl.SSLContext, revoked: str) -> None:
    """Make `context` reject the certificates in this list. Raises OSError."""
    with x509.as_file(revoked) as file:
        context.load_verify_locations(file)
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def _self_test(own: Credentials, crl_file: Path | None) -> None:
    """Check that the node would accept itself. With `crl_file`, check revocation instead of dates.

    Raises OSError, _OtherName, CredentialsError."""
    server = context_of(ssl.PROTOCOL_TLS_SERVER, own)
    client = context_of(ssl.PROTOCOL_TLS_CLIENT, own)
    if crl_file:
        for context in (server, client):
            try:
                refuse_revoked(context, own.revoked or "")
            except ssl.SSLError as error:
                problem = f"{crl_file}: has a corrupt revocation list; {_COPY}"
                raise CredentialsError(problem) from error
            context.verify_flags |= x509.NO_CHECK_TIME
    certificate = handshake(server, client, own.name).getpeercert()
    assert certificate is not None
    common_names = x509.common_names(certificate)
    if common_names != [own.name]:
        raise _OtherName(", ".join(common_names))


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, name: str | None = None
) -> ssl.SSLObject:
    """Connect the two in memory and return the client's end. Raises ssl.SSLError if one refuses."""
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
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
