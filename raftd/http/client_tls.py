"""`ClientTls`: the TLS of the members, with the rules for remote clients."""

from __future__ import annotations

import ssl
import time

from raftd.config import revocation, x509
from raftd.config.credentials import Credentials
from raftd.http.tls import name_in
from raftd.transport.errors import WrongCertificate
from raftd.transport.tls import Session, Tls, verified_chain
from raftd.transport.trust import Certified, Trust

_UNKNOWN = {2, 18, 19, 20, 21}
"""OpenSSL's X509_V_ERR codes for a certificate that leads to none that is trusted."""


class ClientTls(Tls):
    """It accepts the `listed` certificates, and those from the authority of `credentials`."""

    def __init__(self, credentials: Credentials, listed: dict[bytes, str]) -> None:
        super().__init__(credentials, None)
        self.set_trust(Trust(listed))

    @property
    def unknown(self) -> str:
        return "its certificate is not listed in `raftctl clients`, nor from the CA in ca_file"

    def reason_for(self, error: ssl.SSLError) -> str:
        """Why a handshake has failed."""
        if getattr(error, "verify_code", 0) in _UNKNOWN:
            return self.unknown
        return getattr(error, "verify_message", str(error.reason).lower().replace("_", " "))

    def name_of(self, sock: ssl.SSLSocket) -> str:
        """Who has made this handshake. Raises ssl.SSLError if the client is not accepted."""
        try:
            chain, details = verified_chain(sock)
            if (name := self.trust.listed.get(chain[0])) is not None:
                why = self._withdrawn(chain[0], details[0]["notAfter"])
            else:
                name = name_in(details[0])
                session = Session(self.own, chain, Certified(name))
                why = self._objection(session) or self._untimely(chain, details)
        except (WrongCertificate, ValueError) as error:
            name, why = "", str(error)
        if why is not None:
            refusal = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, why)
            refusal.reason = refusal.verify_message = why
            raise refusal
        return name

    def _withdrawn(self, listed: bytes, expires: str) -> str | None:
        """Its start does not count: the host that has just made it may have a faster clock."""
        if any(each.contains(x509.certificate(listed)) for each in self._revoked):
            return revocation.REVOKED
        return (
            "certificate has expired" if time.time() > ssl.cert_time_to_seconds(expires) else None
        )
