"""Reads, compares and tests the CA's certificate revocation lists (RFC 5280, section 5).

A node has up to two lists: crl.pem next to its ca.pem, and the one that `raftctl members revoke`
has sent to all nodes, which is stored with the configuration of the members. `newest` chooses the
newer one. With a list that nodes cannot use, they would reject all connections, so `check` tests a
list before it is sent.
"""

from __future__ import annotations

import math
import ssl

import msgspec

from raftd import pem
from raftd.config import credentials, x509
from raftd.config.credentials import Credentials, CredentialsError, handshake

MAX_BYTES = 32 << 10
"""Enough for some 600 certificates. Each configuration of the members contains the list, and so
does each piece of a snapshot that is sent."""
REVOKED = "certificate revoked"
"""OpenSSL's verification message for a revoked certificate."""
_ENDLESS = 253_402_300_799
"""The last second of the year 9999."""
_NO_LIST = "this is not a revocation list: use the crl.pem from `raftd certificates --revoke`"


def read(revoked: str) -> list[x509.RevocationList]:
    """Return all revocation lists in a PEM text. Raises CredentialsError."""
    try:
        return [x509.revocation_list(each) for each in x509.blocks(revoked, pem.REVOCATION_LIST)]
    except ValueError as error:
        raise CredentialsError(_NO_LIST) from error


def newest(own: Credentials, revoked: str) -> Credentials:
    """Use the list `revoked` if it is newer than that of `own`. Raises CredentialsError."""
    if own.revoked is not None and _age(revoked) <= _age(own.revoked):
        return own
    if not read(revoked):
        raise CredentialsError(_NO_LIST)
    return msgspec.structs.replace(own, revoked=revoked)


def check(own: Credentials, revoked: str) -> None:
    """Test a list with the certificate of this node. Raises CredentialsError if the list is
    unusable or revokes the certificate of this node."""
    only = _only(revoked)
    if only is None:
        raise CredentialsError(_NO_LIST)
    if only.end != _ENDLESS:
        raise CredentialsError(
            "the list has an expiry date, so it would have to be replaced regularly: use `raftd"
            " certificates --revoke NAME` to create a permanent list"
        )
    if own.revoked is not None and _age(revoked) < _age(own.revoked):
        raise CredentialsError("the nodes have a newer list: send the most recent crl.pem")
    client, server = (
        _refusing(protocol, own, revoked)
        for protocol in (ssl.PROTOCOL_TLS_CLIENT, ssl.PROTOCOL_TLS_SERVER)
    )
    try:
        handshake(server, client)
    except ssl.SSLCertVerificationError as error:
        if error.verify_message == REVOKED:
            raise CredentialsError(lockout_error(own.name)) from error
        raise CredentialsError(
            f"nodes cannot use the list ({error.verify_message}): create it on the host that has"
            " this cluster's ca.key"
        ) from error


def lockout_error(name: str) -> str:
    """Return the error message for a list that revokes the certificate of a member."""
    return f"the list would lock out the member {name}: remove it first, or renew its certificate"


def _refusing(protocol: int, own: Credentials, revoked: str) -> ssl.SSLContext:
    context = credentials.context_of(protocol, own)
    context.check_hostname = False
    try:
        credentials.refuse_revoked(context, revoked)
    except ssl.SSLError as error:
        raise CredentialsError(_NO_LIST) from error
    return context


def _age(revoked: str) -> tuple[float, int]:
    """Return a sort key that is larger for a newer list. Of two lists that were created in the
    same second, the newer one is longer."""
    only = _only(revoked)
    return (only.start, len(only.serials)) if only else (-math.inf, 0)


def _only(revoked: str) -> x509.RevocationList | None:
    """Return the list in the text, or None if the text contains anything else."""
    try:
        (block,) = pem.blocks(revoked, pem.REVOCATION_LIST)
        only = x509.revocation_list(block.der)
    except ValueError:
        return None
    is_bare = revoked.isascii() and "".join(revoked.split()) == "".join(block.text.split())
    return only if is_bare else None
