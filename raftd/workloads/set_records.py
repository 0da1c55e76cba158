"""`SetRecord`: what a set needs, and which host has its data. raftd.workloads.vetoes has the rules.

    raftd/sets/UNIT/needs   `Needs`, as a JSON object
    raftd/sets/UNIT/claim   `DataClaim`, as a JSON object

The holder writes both keys, and `raftctl units record` changes them. They have no lease, and
contain no commands, URLs or secrets. Every write is conditional on `SetRecord.revisions`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from raftd.workloads import keys, mutes, services, stored_json
from raftd.workloads.preferences import Stored
from raftd.workloads.services import Move

FENCE = "fence"
EXCLUSIVE = "exclusive"
CONTAINERS = "containers"
"""The hazard of a set whose containers are unprotected. Every other hazard is a unit's name."""
_MAX_DIRECTORIES = 8
_EARLIER = "earlier"
"""The cluster of a claim that a restore has lost."""
_LOCAL_DATA_MUTE = f"{keys.MUTES}service-local-data"

Get = Callable[[str], Stored | None]
"""Reads one key of the store."""


class Risk(StrEnum):
    """What an administrator can accept for a set."""

    LOCAL_DATA = "local-data"
    """Each host has its own data, as for a cache."""
    UNFENCED_DISK = "unfenced-disk"
    """A standby may use the set's disks as soon as the holder's lease has expired."""
    UNPROTECTED_CONTAINER = "unprotected-container"
    """A standby may start the set's containers as soon as the holder's lease has expired."""
    NO_FAILOVER = "no-failover"
    """The set may stay down until an administrator acts. This lifts no veto."""

    @staticmethod
    def of(hazard: str) -> Risk:
        return Risk.UNPROTECTED_CONTAINER if hazard == CONTAINERS else Risk.UNFENCED_DISK


class Setup(NamedTuple):
    """A set as it is configured on one host."""

    mounts: Mapping[str, str] = {}
    """The mounts that the set starts, each with its file system's UUID or an empty string."""
    host_mounts: Mapping[str, str] = {}
    """Likewise, the mounts that the set requires, but that this host mounts at boot."""
    safeguards: tuple[str, ...] = ()
    """FENCE and EXCLUSIVE, if the settings have them."""
    addresses: tuple[str, ...] = ()
    """The floating IP addresses."""
    hazards: tuple[str, ...] = ()
    """What could stay in use here after the lease has expired. Fencing removes hazards."""
    local_data: tuple[str, ...] = ()
    """The directories in which the set is known to keep data on this host."""
    moving: tuple[str, ...] = ()
    """The mount points whose contents move with the set."""


class Needs(NamedTuple):
    """What each host must have before it starts the set. `Setup` describes the fields."""

    mounts: Mapping[str, str] = {}
    safeguards: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    local_data: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    """The values of `Risk` that an administrator has accepted."""

    @property
    def pinned_data(self) -> tuple[str, ...]:
        """The local data that keeps the set on one host."""
        return () if Risk.LOCAL_DATA in self.accepted else self.local_data

    @property
    def items(self) -> list[str]:
        """The names of everything that `without` can remove."""
        return [*self.mounts, *self.safeguards, *self.addresses, *self.local_data, *self.accepted]

    def unaccepted(self, hazards: Iterable[str]) -> list[str]:
        return [hazard for hazard in hazards if Risk.of(hazard) not in self.accepted]

    def accepting(self, risks: Iterable[str]) -> Needs:
        return self._replace(accepted=_union(self.accepted, risks))

    def without(self, items: Iterable[str]) -> Needs:
        removed = set(items)
        return Needs(
            mounts={mount: uuid for mount, uuid in self.mounts.items() if mount not in removed},
            safeguards=_difference(self.safeguards, removed),
            addresses=_difference(self.addresses, removed),
            local_data=_difference(self.local_data, removed),
            accepted=_difference(self.accepted, removed),
        )


class Claimant(NamedTuple):
    """Identifies a host. A replaced host keeps the node's name, but has another machine ID."""

    node: str
    machine: str
    cluster: str
    """The cluster's ID, which a restore or recovery changes."""


class DataClaim(NamedTuple):
    """The host that last began to start the set. It has the set's local data."""

    node: str = ""
    machine: str = ""
    """Empty if an administrator has assigned the data to a node whose machine was unknown."""
    cluster: str = ""
    lease: int = 0
    in_use: tuple[str, ...] = ()
    """The hazards that the host has not released yet."""
    configured: tuple[str, ...] = ()
    """The host's safeguards and addresses. Those that it drops later also leave the record."""

    def is_of(self, host: Claimant) -> bool:
        return self.node == host.node and self.machine in {"", host.machine}


class RecordCopy(NamedTuple):
    """What each host remembers of a record, because a restored backup may predate the record."""

    cluster: str = ""
    pinned_data: tuple[str, ...] = ()


class SetRecord(NamedTuple):
    unit: str
    needs: Needs = Needs()
    claim: DataClaim = DataClaim()
    """Its node is empty if no host has claimed the set yet."""
    is_claim_unknown: bool = False
    """The claim is from before a restore, or another host has run the set without claiming it."""
    revisions: Mapping[str, int] = {}
    """The revision in which the record's keys and the last holder's key were modified, or 0."""

    @property
    def protects_data(self) -> bool:
        """Whether a host could damage or lose data by ignoring this record."""
        needs = self.needs
        return bool(needs.mounts or needs.safeguards or needs.local_data or self.claim.in_use)

    @property
    def data_node(self) -> str:
        """The only node that may run the set, or an empty string if there is no such node."""
        is_pinned = bool(self.needs.pinned_data) and not self.is_claim_unknown
        return self.claim.node if is_pinned else ""

    def is_contested_for(self, node: str) -> bool:
        """Return whether a host other than `node` may have the set's data, or use its disks."""
        is_restricted = self.needs.pinned_data or self.needs.unaccepted(self.claim.in_use)
        return bool(is_restricted) and (self.is_claim_unknown or self.claim.node != node)

    def copy_for(self, cluster: str) -> RecordCopy | None:
        """Return what a host of this cluster must remember, or None if nothing is at risk."""
        return RecordCopy(cluster, self.needs.pinned_data) if self.protects_data else None

    def completed(self, copy: RecordCopy | None, cluster: str) -> SetRecord:
        """Return the record with what a host remembers from an earlier cluster. The copy is
        obsolete once an agent of this cluster has claimed the set."""
        claim = self.claim
        if copy is None or copy.cluster == cluster or (claim.cluster == cluster and claim.lease):
            return self
        needs = self.needs._replace(local_data=_union(self.needs.local_data, copy.pinned_data))
        if claim.node:  # It is from the backup, or an administrator has assigned the data.
            return self._replace(needs=needs)
        return self._replace(needs=needs, claim=DataClaim(cluster=_EARLIER), is_claim_unknown=True)

    def released(self) -> SetRecord:
        """Return the record after the claim's host has stopped using the set's disks."""
        return self._replace(claim=self.claim._replace(in_use=()))

    def claimed(self, host: Claimant, lease: int, setup: Setup, *, is_fenced: bool) -> SetRecord:
        """Return the record of a set that `host` runs, or is about to start."""
        configured = (*setup.safeguards, *setup.addresses)
        needs = self.needs
        in_use = setup.hazards
        if self.claim.is_of(host):
            needs = needs.without(_difference(self.claim.configured, configured))
            if not is_fenced:  # A hazard outlasts a change of the configuration, until a stop.
                in_use = _union(in_use, self.claim.in_use)

        mounts = dict(needs.mounts)
        for mount, uuid in setup.mounts.items():
            mounts[mount] = uuid or mounts.get(mount, "")
        needs = needs._replace(
            mounts=mounts,
            safeguards=_union(needs.safeguards, setup.safeguards),
            addresses=_union(needs.addresses, setup.addresses),
            local_data=_local_data(needs, setup),
        )
        claim = DataClaim(*host, lease, tuple(sorted(in_use)), configured)
        return self._replace(needs=needs, claim=claim, is_claim_unknown=False)

    def changes(self, old: SetRecord, *, rewrites_claim: bool = False) -> dict[str, str]:
        """Return the keys and values that must be written to replace the record `old`."""
        values = {}
        needs_key = keys.needs_of(self.unit)
        if self.needs != old.needs or not old.revisions.get(needs_key):
            values[needs_key] = json.dumps(self.needs._asdict())
        is_new_claim = self.claim != old.claim or self.is_claim_unknown != old.is_claim_unknown
        if is_new_claim or rewrites_claim:
            values[keys.claim_of(self.unit)] = json.dumps(self.claim._asdict())
        return values


def load(unit: str, get: Get, cluster: str) -> SetRecord:
    """Read the record of a unit in the cluster with this ID. Raises the exceptions of `get`."""
    # The claim is read last. Otherwise, a concurrent start would seem to have superseded it.
    holder_key = f"{keys.HOLDERS}{unit}"
    holder = get(holder_key)
    move = get(f"{keys.SERVICES}{unit}")
    needs_item = get(keys.needs_of(unit))
    claim_item = get(keys.claim_of(unit))

    if needs_item is None:
        needs = _first_needs(unit, get, has_run=move is not None)
    else:
        needs = decode_needs(needs_item.value)
    claim = DataClaim()
    is_unknown = bool(needs.local_data)
    if claim_item is not None:
        claim = stored_json.decode(claim, claim_item.value)
        is_superseded = _has_run_since(claim_item.modified, claim.node, holder, move)
        is_unknown = claim.cluster != cluster or is_superseded

    items = {holder_key: holder, keys.needs_of(unit): needs_item, keys.claim_of(unit): claim_item}
    revisions = {key: item.modified if item else 0 for key, item in items.items()}
    return SetRecord(unit, needs, claim, is_unknown, revisions)


def decode_needs(value: str | bytes) -> Needs:
    return stored_json.decode(Needs(), value)


def keys_read(unit: str) -> list[str]:
    """Return all keys that `load` may read, for callers that fetch them in advance."""
    records = [keys.needs_of(unit), keys.claim_of(unit)]
    history = [f"{keys.HOLDERS}{unit}", f"{keys.SERVICES}{unit}"]
    return [*records, *history, *_mute_keys(unit), _LOCAL_DATA_MUTE]


def _has_run_since(revision: int, node: str, holder: Stored | None, move: Stored | None) -> bool:
    """Return whether an agent that writes no claims has run the set after `node` claimed it.

    Such an agent writes the `holder` key before a start unless that takes too long, and the `move`
    key afterwards. A claim is always written together with the `holder` key, or later."""
    if holder is not None and holder.modified > revision:
        return True
    if move is None or move.modified <= revision:
        return False
    last_move = services.decode(Move(), move.value)
    return (last_move.node or last_move.before) != node


def _first_needs(unit: str, get: Get, *, has_run: bool) -> Needs:
    """Return the needs of a set that has no record yet. A permanent mute of `service-local-data`
    states that each host has its own data. A mute for all units does not cover a new set."""
    mute_keys = _mute_keys(unit)
    if has_run:
        mute_keys.append(_LOCAL_DATA_MUTE)
    for key in mute_keys:
        item = get(key)
        if item is None:
            continue
        stored = {key.removeprefix(keys.MUTES): item.value.decode(errors="replace")}
        if any(not mute.until_ms for mute in mutes.decode_all(stored).values()):
            return Needs().accepting([Risk.LOCAL_DATA])
    return Needs()


def _mute_keys(unit: str) -> list[str]:
    subjects = {unit, unit.removesuffix(".service")}
    return [f"{_LOCAL_DATA_MUTE}/{subject}" for subject in sorted(subjects)]


def _local_data(needs: Needs, setup: Setup) -> tuple[str, ...]:
    """Return the topmost directories with local data. Only a mount that covers one removes it."""
    directories = _union(staying(needs.local_data, setup.moving), setup.local_data)
    parents = tuple(f"{directory}/" for directory in directories)
    topmost = [directory for directory in directories if not directory.startswith(parents)]
    return tuple(topmost[:_MAX_DIRECTORIES])


def staying(directories: Iterable[str], moving: Iterable[str]) -> list[str]:
    """Return the directories that none of the `moving` mount points covers."""
    covered = tuple(f"{mount_point}/" for mount_point in moving)
    return [directory for directory in directories if not f"{directory}/".startswith(covered)]


def _union(first: Iterable[str], second: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted({*first, *second}))


def _difference(items: Iterable[str], removed: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(items).difference(removed)))
