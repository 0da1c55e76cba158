"""The changes that an administrator can make to the members, and the configurations that result.

`target` returns the configuration after a change. `first_step` returns the one that has to be in
force before that, because "the cluster first switches to a transitional configuration we call joint
consensus; once the joint consensus has been committed, the system then transitions to the new
configuration" (paper section 6). Nothing here depends on logs, peers or time.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TypeVar, assert_never

import msgspec
from msgspec import UNSET, UnsetType

from raftd.raft import key_changes
from raftd.raft.configuration import Configuration, Token
from raftd.raft.key_changes import KeyChange, NewToken, RenewKeys, SetCertificates, UseToken
from raftd.raft.refusals import ChangeRefused, NothingToDo, no_member

T = TypeVar("T")


class AddMember(msgspec.Struct, frozen=True, tag="add"):
    """Admit a learner. If `voter` is true, it becomes a voter when it has caught up."""

    name: str
    address: str
    voter: bool = True
    token: Token | UnsetType = UNSET


class PromoteMember(msgspec.Struct, frozen=True, tag="promote"):
    """Make a learner a voter when it has caught up."""

    name: str


class DemoteMember(msgspec.Struct, frozen=True, tag="demote"):
    """Make a voter a learner, or cancel the promotion of a learner."""

    name: str


class RemoveMember(msgspec.Struct, frozen=True, tag="remove"):
    name: str


class ReplaceMember(msgspec.Struct, frozen=True, tag="replace"):
    """Admit `by`. When it has caught up, it replaces `name` in one step."""

    name: str
    by: str
    address: str
    token: Token | UnsetType = UNSET


class SetAddress(msgspec.Struct, frozen=True, tag="set-address"):
    name: str
    address: str


class RevokeCertificates(msgspec.Struct, frozen=True, tag="revoke"):
    """Give all nodes this list of revoked certificates. It replaces the previous list."""

    revoked: str


MembershipChange = (
    AddMember
    | PromoteMember
    | DemoteMember
    | RemoveMember
    | ReplaceMember
    | SetAddress
    | RevokeCertificates
    | KeyChange
)


class _Draft:
    """A configuration that is being changed."""

    def __init__(self, members: Configuration) -> None:
        self.voters = set(members.voters)
        self.learners = set(members.learners)
        self.addresses = dict(members.addresses)
        self.since = dict(members.since)
        self.promotions = dict(members.promotions)
        self.revoked = members.revoked
        self.keys = dict(members.keys)
        self._before = members

    def admit(self, name: str, address: str, index: int, token: Token | UnsetType) -> None:
        if keys := key_changes.invited(self._before, None if token is UNSET else token):
            self.keys[name] = keys
        self.learners.add(name)
        self.addresses[name] = address
        self.since[name] = index

    def drop(self, name: str) -> None:
        self.voters.discard(name)
        self.learners.discard(name)
        self.addresses.pop(name, None)
        self.since.pop(name, None)
        self.keys.pop(name, None)
        self.promotions.pop(name, None)
        for successor, old in self.promotions.items():
            if old == name:
                self.promotions[successor] = ""

    def finish(self) -> Configuration:
        return Configuration(
            tuple(sorted(self.voters)),
            (),
            tuple(sorted(self.learners)),
            self.addresses,
            self.since,
            self.promotions,
            self.revoked,
            self.keys or UNSET,
        )


def target(members: Configuration, change: MembershipChange, index: int) -> Configuration:
    """Return the configuration after `change`. `members` must not be joint. `index` is that of the
    new CONFIGURATION entry, which is a new member's membership index. Raises ChangeRefused."""
    assert not members.is_joint, "one change at a time"
    draft = _Draft(members)
    match change:
        case AddMember():
            _add(draft, members, change, index)
        case PromoteMember():
            _promote(draft, members, change)
        case DemoteMember():
            _demote(draft, members, change)
        case RemoveMember():
            _require_member(members, change.name)
            draft.drop(change.name)
        case ReplaceMember():
            _replace(draft, members, change, index)
        case SetAddress():
            _set_address(draft, members, change)
        case RevokeCertificates():
            draft.revoked = change.revoked
        case NewToken() | UseToken() | SetCertificates() | RenewKeys():
            draft.keys = key_changes.changed(members, change)
        case _:
            assert_never(change)
    if not draft.voters:
        raise ChangeRefused(
            f"{', '.join(members.voters)} is the last voter: a cluster needs at least one"
        )
    return draft.finish()


def _add(draft: _Draft, members: Configuration, change: AddMember, index: int) -> None:
    _require_new(members, change.name)
    _require_free(members, None, change.address)
    draft.admit(change.name, change.address, index, change.token)
    if change.voter:
        draft.promotions[change.name] = ""


def _promote(draft: _Draft, members: Configuration, change: PromoteMember) -> None:
    _require_member(members, change.name)
    if change.name in members.voters:
        raise NothingToDo(f"{change.name} is already a voter")
    keys = members.keys.get(change.name)
    if keys is not None and len(members.voters) == 1 and not keys.promote_alone:
        draft.keys[change.name] = msgspec.structs.replace(keys, promote_alone=True)
    elif change.name in members.promotions:
        raise NothingToDo(f"{change.name} will become a voter when it has caught up")
    draft.promotions.setdefault(change.name, "")


def _demote(draft: _Draft, members: Configuration, change: DemoteMember) -> None:
    _require_member(members, change.name)
    if change.name not in members.voters and change.name not in members.promotions:
        raise NothingToDo(f"{change.name} is already a learner")
    draft.promotions.pop(change.name, None)
    draft.voters.discard(change.name)
    draft.learners.add(change.name)


def _set_address(draft: _Draft, members: Configuration, change: SetAddress) -> None:
    _require_member(members, change.name)
    _require_free(members, change.name, change.address)
    if members.addresses.get(change.name) == change.address:
        raise NothingToDo(f"{change.name} already has that address")
    draft.addresses[change.name] = change.address


def _replace(draft: _Draft, members: Configuration, change: ReplaceMember, index: int) -> None:
    _require_member(members, change.name)
    if change.by == change.name:
        raise ChangeRefused(
            f"a member cannot replace itself: remove {change.name}, then add it again, or give the"
            " new member another name"
        )
    if change.name in members.promotions.values():
        raise ChangeRefused(f"{change.name} is already being replaced")
    _require_new(members, change.by)
    _require_free(members, change.name, change.address)
    draft.admit(change.by, change.address, index, change.token)
    if change.name in members.voters:
        draft.promotions[change.by] = change.name
        return
    if change.name in members.promotions:
        draft.promotions[change.by] = members.promotions[change.name]
    draft.drop(change.name)


def promoted(members: Configuration, name: str) -> Configuration:
    """Return the configuration with the learner `name` as a voter, without any that it replaces."""
    draft = _Draft(members)
    replaced = draft.promotions.pop(name)
    draft.learners.discard(name)
    draft.voters.add(name)
    if replaced:
        draft.drop(replaced)
    return draft.finish()


def first_step(members: Configuration, new: Configuration) -> Configuration:
    """Return the first configuration to append: C_old,new if the voters change, else `new`."""
    if new.voters == members.voters:
        return new
    return msgspec.structs.replace(
        new,
        outgoing_voters=members.voters,
        addresses={**_only(members.addresses, members.voters), **new.addresses},
        since={**_only(members.since, members.voters), **new.since},
        own_keys={**_only(members.keys, members.voters), **new.keys} or UNSET,
    )


def last_step(joint: Configuration) -> Configuration:
    """Return C_new: the joint configuration without its old half."""
    staying = (*joint.voters, *joint.learners)
    return msgspec.structs.replace(
        joint,
        outgoing_voters=(),
        addresses=_only(joint.addresses, staying),
        since=_only(joint.since, staying),
        own_keys=_only(joint.keys, staying) or UNSET,
    )


def _only(mapping: Mapping[str, T], names: Collection[str]) -> dict[str, T]:
    return {name: value for name, value in mapping.items() if name in names}


def _require_member(members: Configuration, name: str) -> None:
    if name not in members.members:
        raise ChangeRefused(no_member(name))


def _require_new(members: Configuration, name: str) -> None:
    if name in members.members:
        raise ChangeRefused(
            f"{name} is already a member; if its data is lost, first remove it, then add it again"
        )


def _require_free(members: Configuration, name: str | None, address: str) -> None:
    for other in members.members:
        if other != name and members.addresses.get(other) == address:
            raise ChangeRefused(f"{address} is the address of {other}")
