"""The members of the cluster: voters, learners, and both halves of a joint configuration.

While `outgoing_voters` is not empty, the configuration is joint (C_old,new in paper section 6), and
every decision needs a majority of both halves. A learner receives entries but does not vote. A
voter that becomes a learner is listed as both while the configuration is joint.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

AUTHORITY = b""
"""Stands in for a certificate: any that the cluster's CA has issued for this member."""
TOKEN_TTL_MS = 3_600_000


class Token(msgspec.Struct, frozen=True, omit_defaults=True):
    """A join token for one host. `hash` is that of its secret. Times are a leader's Unix times."""

    hash: bytes
    made_ms: int
    used_ms: int = 0
    used_from: str = ""

    def is_valid(self, now_ms: int) -> bool:
        return abs(now_ms - self.made_ms) < TOKEN_TTL_MS


class MemberKeys(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a member proves who it is, if the members have their own keys (raftd.node.keys)."""

    certificates: tuple[bytes, ...] = ()
    """Empty until the member has joined. During a renewal: the old one, then the new one."""
    token: Token | None = None
    must_renew: bool = False
    promote_alone: bool = False
    """An administrator wants it to vote, even as one of only two voters."""

    @property
    def is_renewing(self) -> bool:
        return self.must_renew or len(self.certificates) > 1 or AUTHORITY in self.certificates


class Configuration(msgspec.Struct, frozen=True):
    """The members of a cluster, by name. `addresses` contains one URL for each.

    `since`: the index of the CONFIGURATION entry that admitted a member, its **membership index**.
    Initial members have none, which counts as 0. If a name is used again, it gets a new one.
    `promotions`: learners that become voters as soon as they have caught up. The value is the name
    of the member that each of them then replaces, or an empty string. `revoked`: the list of
    revoked certificates that all nodes must use, if there is one; see raftd.config.revocation.
    """

    voters: tuple[str, ...]
    outgoing_voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    addresses: Mapping[str, str] = {}
    since: Mapping[str, int] = {}
    promotions: Mapping[str, str] = {}
    revoked: str = ""
    own_keys: Mapping[str, MemberKeys] | msgspec.UnsetType = msgspec.UNSET
    """Read `keys` instead. It is not encoded if unset, so that old entries keep their encoding."""

    @property
    def keys(self) -> Mapping[str, MemberKeys]:
        """The keys of each member. Empty if the members do not have their own keys."""
        return {} if self.own_keys is msgspec.UNSET else self.own_keys

    @property
    def joined(self) -> tuple[str, ...]:
        """The members, without those whose token nobody has used."""
        return tuple(filter(self.has_joined, self.members))

    @property
    def with_authority(self) -> list[str]:
        """The members that have not finished the change from the CA to their own keys."""
        return [name for name, each in self.keys.items() if AUTHORITY in each.certificates]

    def has_joined(self, name: str) -> bool:
        return name not in self.keys or bool(self.keys[name].certificates)

    @property
    def is_joint(self) -> bool:
        return bool(self.outgoing_voters)

    @property
    def members(self) -> tuple[str, ...]:
        """All members in the order of their names. Each of them receives entries."""
        return tuple(sorted({*self.voters, *self.outgoing_voters, *self.learners}))

    def is_voter(self, name: str) -> bool:
        return name in self.voters or name in self.outgoing_voters

    def has(self, name: str) -> bool:
        """True if there is a member with this name."""
        return name in self.voters or name in self.outgoing_voters or name in self.learners

    def is_member(self, name: str, membership_index: int) -> bool:
        """True if there is a member with this name and it was admitted by this entry."""
        return self.since.get(name, 0) == membership_index and self.has(name)


class Roster(msgspec.Struct, frozen=True):
    """The configuration that was in force at a committed index."""

    index: int
    members: Configuration

    def has_removed(self, name: str, membership_index: int) -> bool:
        return membership_index <= self.index and not self.members.is_member(name, membership_index)


_decoder = msgspec.msgpack.Decoder(Configuration)


def encode(configuration: Configuration) -> bytes:
    """Return the payload of a CONFIGURATION entry."""
    return msgspec.msgpack.encode(configuration)


def decode(payload: bytes | memoryview) -> Configuration:
    """Read the payload of a CONFIGURATION entry. Raises msgspec.DecodeError if it is invalid."""
    return _decoder.decode(payload)
