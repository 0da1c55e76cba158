"""Creates join tokens: `new` and `text` for a running cluster, `found` for a new one."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence

from raftd.node.keys.keyring import Keyring
from raftd.raft.configuration import Configuration, MemberKeys, Roster, Token
from raftd.transport.trust import OwnKey, fingerprint
from raftd.wire import joining
from raftd.wire.joining import FINGERPRINT_BYTES, MAX_CONTACTS, Contact, Invitation

_FIRST_ENTRY = 1
"""The membership index of a new cluster's invited members. The setting `join` cannot be 0."""


def new(now_ms: int) -> tuple[bytes, Token]:
    """Return a new secret, and the `Token` with its hash that is stored in the log."""
    secret = os.urandom(joining.SECRET_BYTES)
    return secret, Token(joining.hash_of(secret), now_ms)


def text(name: str, url: str, secret: bytes, members: Configuration, asked: Sequence[str]) -> str:
    """Return the token for the host of `name`, which will contact `asked` in the given order."""
    contacts = tuple(
        Contact(
            members.addresses[each],
            tuple(fingerprint(one)[:FINGERPRINT_BYTES] for one in members.keys[each].certificates),
        )
        for each in asked[:MAX_CONTACTS]
    )
    return joining.write_token(Invitation(name, url, secret, contacts))


def found(
    name: str,
    key: OwnKey,
    addresses: Mapping[str, str],
    now_ms: int,
    learners: Collection[str] = (),
) -> tuple[Configuration, Keyring, dict[str, str]]:
    """Found a cluster whose only voter is `name`.

    Returns its configuration, the voter's keyring, and a token for each other member. Those members
    become voters when they have joined, except for `learners`."""
    invited = {other: new(now_ms) for other in addresses if other != name}
    own_keys = {name: MemberKeys((key.certificate,))}
    for other, (_, token) in invited.items():
        own_keys[other] = MemberKeys(token=token)
    members = Configuration(
        (name,),
        learners=tuple(sorted(invited)),
        addresses=dict(addresses),
        since=dict.fromkeys(invited, _FIRST_ENTRY),
        promotions={other: "" for other in invited if other not in learners},
        own_keys=own_keys,
    )
    tokens = {
        other: text(other, addresses[other], secret, members, [name])
        for other, (secret, _) in invited.items()
    }
    return members, Keyring(key, now_ms, roster=Roster(0, members)), tokens
