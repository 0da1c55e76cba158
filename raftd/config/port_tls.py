"""`load`: TLS for a port whose clients have certificates from the administrator's own authority."""

from __future__ import annotations

import ssl

from raftd.config import credentials
from raftd.config.credentials import TlsFiles

_REMEDY = "check the path in the configuration"


def load(files: TlsFiles) -> tuple[ssl.SSLContext, str]:
    """The server's context, and the text of `ca_file`. That may contain revocation lists.

    Raises CredentialsError."""
    paths = files.ca_file, files.cert_file, files.key_file
    trusted, *_ = [credentials.read_pem(path, _REMEDY) for path in paths]
    credentials.demand_private(files.key_file)
    context = credentials.context_of(ssl.PROTOCOL_TLS_SERVER, files)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.num_tickets = 0  # a resumed session would show no certificate
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate is enough, as in etcd
    if context.cert_store_stats()["crl"]:
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    return context, trusted
