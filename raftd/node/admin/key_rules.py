"""The leader's preparation of a change of keys or tokens: `stamped` and `refusal`.

The algorithm cannot do this, because it has no clock and does not read certificates.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftd.config.credentials import CredentialsError
from raftd.node.keys.keyring import KeyStore
from raftd.raft.changes import AddMember, MembershipChange, ReplaceMember, SetAddress
from raftd.raft.configuration import Configuration, Token
from raftd.raft.key_changes import NewToken, RenewKeys, SetCertificates, UseToken
from raftd.wire import address


def token_of(change: MembershipChange) -> Token | None:
    """Return the new token in a change, or None if it has none."""
    if isinstance(change, AddMember | ReplaceMember | NewToken) and isinstance(change.token, Token):
        return change.token
    return None


def stamped(change: MembershipChange, now_ms: int) -> MembershipChange:
    """Return the change with its timestamp set to `now_ms`, the majority's time."""
    if isinstance(change, UseToken):
        return replace(change, now_ms=now_ms)
    if (token := token_of(change)) is not None:
        return replace(change, token=replace(token, made_ms=now_ms))
    return change


def refusal(members: Configuration, change: MembershipChange, store: KeyStore) -> str | None:
    """Return why members could not connect to each other after this change, or None."""
    new: set[bytes] = set()
    match change:
        case RenewKeys(first=True):
            urls = [members.addresses.get(name, "") for name in members.members]
            if not (all(urls) and address.all_encrypted(urls)):
                return "all members need tls+tcp:// addresses first: see `raftctl members`"
        case SetAddress() if members.keys and not address.parse(change.address).is_encrypted:
            return "members with their own keys need tls+tcp:// addresses"
        case UseToken():
            new = {change.certificate}
        case SetCertificates():
            new = set(change.after) - set(change.before)
    try:
        for certificate in new:
            store.check(certificate)
    except CredentialsError as error:
        return f"the new certificate cannot be used: {error}"
    return None
