"""`ClientTls`: the members' TLS implementation, with the rules for accepting remote clients."""

from __future__ import annotations

import ssl
import time

from raftd.config import revocation, x509
from raftd.config.credentials import Credentials
from raftd.http.tls import name_in
from raftd.transport.errors import WrongCertificate
from raftd.transport.tls import Tls, TlsSession, verified_chain
from raftd.transport.trust import Trust, VerifiedPeer

_UNKNOWN = {2, 18, 19, 20, 21}
"""OpenSSL's X509_V_ERR codes for a certificate that does not chain to a trusted one."""


class ClientTls(Tls):
    """Accepts the `listed` certificates, and those issued by the CA in `credentials`.

    If certificates are `optional`, it also accepts a client that presents none."""

    MINIMUM_VERSION = ssl.TLSVersion.TLSv1_2  # as in etcd

    def __init__(
        self, credentials: Credentials, listed: dict[bytes, str], *, optional: bool = False
    ) -> None:
        super().__init__(credentials, None)
        self.set_trust(Trust(listed))
        self._optional = optional

    def context(self, protocol: int, mode: ssl.VerifyMode = ssl.CERT_REQUIRED) -> ssl.SSLContext:
        return super().context(protocol, ssl.CERT_OPTIONAL if self._optional else mode)

    @property
    def unknown(self) -> str:
        return (
            "its certificate is neither listed in `raftctl clients` nor issued by the CA in ca_file"
        )

    def reason_for(self, error: ssl.SSLError) -> str:
        """Return the reason for a failed handshake."""
        if getattr(error, "verify_code", 0) in _UNKNOWN:
            return self.unknown
        if error.reason == "TLSV1_ALERT_UNKNOWN_CA":
            return 'the client does not trust this node ("unknown ca"); update its CA bundle'
        if error.reason == "SSLV3_ALERT_BAD_CERTIFICATE":  # Go sends this for any such failure
            return 'the client reports a "bad certificate"; check its CA bundle and the host name'
        return getattr(error, "verify_message", str(error.reason).lower().replace("_", " "))

    def name_of(self, sock: ssl.SSLSocket) -> str:
        """Return the client's name after a handshake. Raises ssl.SSLError to reject the client."""
        if self._optional and sock.getpeercert(binary_form=True) is None:
            return ""
        try:
            chain, details = verified_chain(sock)
            if (name := self.trust.listed.get(chain[0])) is not None:
                why = self._withdrawn(chain[0])
            else:
                name = name_in(details[0])
                session = TlsSession(self.own, chain, VerifiedPeer(name))
                why = self._trust_error(session) or self._validity_error(chain)
        except (WrongCertificate, ValueError) as error:
            name = ""
            why = str(error)
        if why is not None:
            refusal = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, why)
            refusal.reason = refusal.verify_message = why
            raise refusal
        return name

    def _withdrawn(self, listed: bytes) -> str | None:
        """Return why a listed certificate is no longer valid (revoked or expired), or None.

        Its start date is ignored, because the issuing host's clock may be ahead."""
        issued = x509.certificate(listed)
        if any(each.contains(issued) for each in self._revoked):
            return revocation.REVOKED
        return "certificate has expired" if time.time() > issued.end else None
