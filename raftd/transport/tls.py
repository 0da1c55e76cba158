"""`Tls`: the certificate that a node presents, and those that it accepts, for Python's `ssl`.

OpenSSL checks the signatures in a handshake. That is not enough, because it also accepts whatever a
listed certificate has signed, and its settings for dates and revocation hold for all certificates
alike. So `Tls.identify` decides afterwards who is at the other end.

OpenSSL's own revocation check would require a list from every issuer. The CA's list is part of the
membership configuration, so that the log delivers it to every node.

raftd does not use nng's TLS support, which reports neither why a handshake failed nor the peer's
certificate. nng must also close all connections to change the trusted certificates.
"""

from __future__ import annotations

import logging
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import msgspec

from raftd.config import revocation, x509
from raftd.config.credentials import Credentials, CredentialsError
from raftd.open_files import from_reserve
from raftd.transport.errors import WrongCertificate
from raftd.transport.trust import OwnKey, Trust, VerifiedPeer

log = logging.getLogger("raftd.transport")

MAX_CERTIFICATE_BYTES = 2 << 10
NOT_LISTED = "it is not the certificate of any member"
OTHER_AUTHORITY = (
    "it was issued by another CA; all hosts need the same ca.pem, and certificates signed by it"
)


class TlsSession(msgspec.Struct, frozen=True):
    """The certificates that the two ends presented in a handshake."""

    own: str
    """This node's certificate, in PEM form."""
    chain: tuple[bytes, ...]
    """The peer's certificate, followed by its issuers."""
    other: VerifiedPeer


class Tls:
    """The TLS configuration that all connections of a node share.

    After a change, `accepts` decides which connections may stay open.
    """

    MINIMUM_VERSION = ssl.TLSVersion.TLSv1_3

    def __init__(self, credentials: Credentials | None, own_key: OwnKey | None) -> None:
        """Raises CredentialsError."""
        self.trust = Trust()
        self._contexts: dict[tuple[int, ssl.VerifyMode], ssl.SSLContext] = {}
        self.use(credentials, own_key)

    def use(self, credentials: Credentials | None, own_key: OwnKey | None) -> None:
        """Present `own_key`, or else the certificate of `credentials`. Raises CredentialsError,
        and changes nothing, if they cannot be used."""
        own, key = (credentials.certificate, credentials.key) if credentials else ("", "")
        if own_key is not None:
            own, key = ssl.DER_cert_to_PEM_cert(own_key.certificate), own_key.key
            try:
                from_reserve(x509.load_key, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), own, key)
            except OSError as error:
                raise CredentialsError(f"cannot use this node's key: {error}") from error
        revoked = credentials.revoked if credentials else None
        self._revoked = revocation.read(revoked) if revoked else []
        self._authorities = x509.blocks(credentials.authority, "CERTIFICATE") if credentials else []
        self._renewals = [*_readable(self._authorities)]
        self.credentials, self.own_key = credentials, own_key
        self.own = own
        """The certificate that this node presents, in PEM form. Empty if it has none."""
        self._key = key
        self._contexts.clear()

    def set_trust(self, trust: Trust) -> None:
        self.trust = trust
        self._contexts.clear()

    @property
    def unknown(self) -> str:
        """The reason for rejecting a certificate whose issuer is unknown."""
        return NOT_LISTED if self.trust.listed or not self._authorities else OTHER_AUTHORITY

    def context(self, protocol: int, mode: ssl.VerifyMode = ssl.CERT_REQUIRED) -> ssl.SSLContext:
        """Return the cached context for `protocol` and `mode`. Raises OSError."""
        if (protocol, mode) not in self._contexts:
            self._contexts[protocol, mode] = self._new_context(protocol, mode)
        return self._contexts[protocol, mode]

    def _new_context(self, protocol: int, mode: ssl.VerifyMode) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.minimum_version = self.MINIMUM_VERSION
        context.check_hostname = False
        context.verify_mode = mode
        # A resumed session shows no certificates, and a renegotiation could show others.
        context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        if protocol == ssl.PROTOCOL_TLS_SERVER:
            context.num_tickets = 0
        # Otherwise OpenSSL finds only one of several listed certificates with the same subject.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if self.trust.listed:
            context.verify_flags |= x509.NO_CHECK_TIME
        from_reserve(x509.load_key, context, self.own, self._key)
        for certificate in (*self._authorities, *self.trust.listed):
            try:
                context.load_verify_locations(cadata=certificate)
            except (ssl.SSLError, ValueError):
                owner = self.trust.listed.get(certificate, "the CA")
                log.warning("ignoring a corrupt certificate of %s", owner)
        return context

    def identify(self, sock: ssl.SSLSocket, own: str) -> TlsSession:
        """Identify the peer after a handshake in which this node presented `own`. Raises
        WrongCertificate."""
        chain, details = verified_chain(sock)
        if (name := self.trust.listed.get(chain[0])) is not None:
            return TlsSession(own, chain, VerifiedPeer(name, chain[0]))
        names = x509.common_names(details[0])
        if len(names) != 1:
            raise WrongCertificate("it must have exactly one common name, the name of the member")
        session = TlsSession(own, chain, VerifiedPeer(names[0]))
        if why := self._trust_error(session) or self._validity_error(chain):
            raise WrongCertificate(why)
        return session

    def accepts(self, session: TlsSession) -> bool:
        """Return whether a connection may stay open. Dates are checked only in the handshake."""
        return session.own == self.own and self._trust_error(session) is None

    def _trust_error(self, session: TlsSession) -> str | None:
        if not self.trust.accepts(session.other):
            return NOT_LISTED
        if session.other.certificate:
            return None
        if session.chain[-1] not in self._authorities:
            return self.unknown
        try:
            issued = [x509.certificate(each) for each in session.chain]
        except ValueError:
            return "it is not in DER form"
        if any(revoked.contains(each) for revoked in self._revoked for each in issued):
            return revocation.REVOKED
        return None

    def _validity_error(self, chain: tuple[bytes, ...]) -> str | None:
        """Return why the chain is not valid at this time, or None. A CA that has a valid renewal
        passes, because OpenSSL may have chosen the expired certificate although it has both."""
        now = time.time()
        own, *signers = map(x509.certificate, chain)
        renewed = {(ca.subject, ca.key) for ca in self._renewals if ca.start <= now <= ca.end}
        not_renewed = [ca for ca in signers if (ca.subject, ca.key) not in renewed]
        for certificate in (own, *not_renewed):
            if now < certificate.start:
                return "certificate is not yet valid"
            if now > certificate.end:
                return "certificate has expired"
        return None


def _readable(certificates: list[bytes]) -> Iterator[x509.Certificate]:
    for each in certificates:
        with suppress(ValueError):
            yield x509.certificate(each)


def verified_chain(sock: ssl.SSLSocket) -> tuple[tuple[bytes, ...], list[dict[str, Any]]]:
    """Return the peer's certificate chain, and the fields of each link. Raises WrongCertificate."""
    # SSLSocket has this method only from Python 3.13 on.
    verified = sock._sslobj.get_verified_chain()  # type: ignore[attr-defined]  # noqa: SLF001
    if not verified:
        raise WrongCertificate("it presented no certificate")
    chain = tuple(ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in verified)
    try:
        return chain, [each.get_info() for each in verified]
    except ValueError:
        raise WrongCertificate("its names cannot be read: they must be ASCII or UTF-8") from None


def check_certificate(certificate: bytes) -> None:
    """Raises CredentialsError unless this certificate, in DER form, may be listed for a member."""
    if len(certificate) > MAX_CERTIFICATE_BYTES:
        raise CredentialsError(f"the certificate is larger than {MAX_CERTIFICATE_BYTES} bytes")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=certificate)
        names = x509.certificate(certificate)
    except (ssl.SSLError, ValueError):
        raise CredentialsError("this is not an X.509 certificate") from None
    if names.issuer != names.subject:
        raise CredentialsError("the certificate is not self-signed")
    if context.cert_store_stats()["x509_ca"]:
        raise CredentialsError("the certificate is a CA certificate")
