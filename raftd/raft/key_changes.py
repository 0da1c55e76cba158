"""Changes to the members' certificates and tokens: `changed` returns the new `Configuration.keys`.

Each is one CONFIGURATION entry that leaves the voters as they are. Certificates are only bytes
here. raftd.node.keys says what they are for.
"""

from __future__ import annotations

from typing import assert_never

import msgspec
from msgspec.structs import replace

from raftd.raft.configuration import AUTHORITY, Configuration, MemberKeys, Token
from raftd.raft.refusals import ChangeRefused, NothingToDo, no_member

NO_OWN_KEYS = "the members of this cluster do not have their own keys"


class NewToken(msgspec.Struct, frozen=True, tag="token"):
    """Replace the token of a member that has not joined."""

    name: str
    token: Token


class UseToken(msgspec.Struct, frozen=True, tag="join"):
    """Bind a token to the certificate of a new host. `now_ms` is the leader's Unix time."""

    name: str
    hash: bytes
    certificate: bytes
    origin: str
    now_ms: int = 0


class SetCertificates(msgspec.Struct, frozen=True, tag="certificates"):
    """One step of a renewal. It is a compare-and-swap, so that a late message does no harm."""

    name: str
    before: tuple[bytes, ...]
    after: tuple[bytes, ...]


class RenewKeys(msgspec.Struct, frozen=True, tag="renew"):
    """Ask all members to generate new keys; with `first`, to replace those from the CA."""

    first: bool = False


KeyChange = NewToken | UseToken | SetCertificates | RenewKeys


def changed(members: Configuration, change: KeyChange) -> dict[str, MemberKeys]:
    """Return the members' keys after `change`. Raises ChangeRefused."""
    if isinstance(change, RenewKeys):
        return _renewing(members, change)
    old = members.keys.get(change.name)
    if old is None:
        raise ChangeRefused(NO_OWN_KEYS if members.has(change.name) else no_member(change.name))
    match change:
        case NewToken():
            if old.certificates:
                raise ChangeRefused(f"{change.name} has already joined")
            new = replace(old, token=change.token)
        case UseToken():
            new = _joined(old, change)
        case SetCertificates():
            new = _renewed(old, change)
        case _:
            assert_never(change)
    keys = {**members.keys, change.name: new}
    listed: list[bytes] = []
    for member in keys.values():
        listed += [certificate for certificate in member.certificates if certificate != AUTHORITY]
    if len(set(listed)) < len(listed):
        raise ChangeRefused(f"another member has the certificate of {change.name}")
    return keys


def invited(members: Configuration, token: Token | None) -> MemberKeys | None:
    """Return a new member's initial keys, or None without own keys. Raises ChangeRefused."""
    if token is None:
        if members.keys:
            raise ChangeRefused(
                "hosts join this cluster with a token: specify the address as HOST or HOST:PORT"
            )
        return None
    if not members.keys:
        raise ChangeRefused(NO_OWN_KEYS)
    if late := members.with_authority:
        raise ChangeRefused(
            f"`raftctl members own-keys` has not finished on {', '.join(late)}: see `raftctl"
            " status`"
        )
    return MemberKeys(token=token)


def _joined(old: MemberKeys, change: UseToken) -> MemberKeys:
    token = old.token
    again = f"run `raftctl members token {change.name}` on a member"
    if token is None or token.hash != change.hash:
        raise ChangeRefused(f"a newer token has replaced this one; use the newer one, or {again}")
    if change.certificate in old.certificates:
        raise NothingToDo(f"{change.name} has already joined")
    if old.certificates:
        raise ChangeRefused(f"this token was already used from {token.used_from}, with another key")
    if not token.is_valid(change.now_ms):
        raise ChangeRefused(f"this token has expired; {again}")
    used = replace(token, used_ms=change.now_ms, used_from=change.origin)
    return replace(old, certificates=(change.certificate,), token=used)


def _renewed(old: MemberKeys, change: SetCertificates) -> MemberKeys:
    if old.certificates != change.before:
        raise ChangeRefused(f"the certificates of {change.name} have changed")
    if len(change.after) == 2 and change.after[:1] == change.before:
        return replace(old, certificates=change.after, must_renew=False)
    if len(change.after) == 1 and change.after[0] in change.before:
        return replace(old, certificates=change.after)
    raise ChangeRefused("a renewal adds a second certificate, or drops one of two")


def _renewing(members: Configuration, change: RenewKeys) -> dict[str, MemberKeys]:
    if change.first:
        if members.keys:
            raise NothingToDo("the members already have their own keys, or are generating them")
        return dict.fromkeys(members.members, MemberKeys((AUTHORITY,)))
    if not members.keys:
        raise ChangeRefused(f"{NO_OWN_KEYS}: see `raftctl members own-keys --help`")
    return {
        name: replace(each, must_renew=bool(each.certificates))
        for name, each in members.keys.items()
    }
