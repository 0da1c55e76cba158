"""What a node reports about the cluster and its log. The node encodes these values for the Unix
socket, and raftctl decodes them. raftd/varlink/interfaces describes the same fields for other
programs."""

from __future__ import annotations

from typing import TypedDict

import msgspec

from raftd.findings import Finding
from raftd.workloads.readiness import DATA_LOST


class MemberStatus(msgspec.Struct, frozen=True):
    """Everything that the queried node knows about one member."""

    name: str
    address: str
    voter: bool
    role: str
    """One of leader, follower, candidate, pre-candidate, learner and removed, or unknown if the
    member does not respond."""
    reachable: bool
    last_contact_ms: int | None = None
    match_index: int | None = None
    behind: int | None = None
    """How many entries are missing from this member's durable log, if that is known."""
    term: int | None = None
    first_index: int | None = None
    last_index: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    snapshot_index: int | None = None
    disk_used_bytes: int | None = None
    uptime_ms: int | None = None
    version: str | None = None
    problem: str | None = None
    membership: str = "voter"
    """One of voter, learner, joining (a learner that becomes a voter when it has caught up) and
    leaving (a voter only until the current membership change is complete)."""
    drained: bool | None = None
    priority: int | None = None
    clock_ms: int | None = None
    """How far the member's clock is ahead of the queried node's."""
    warnings: tuple[str, ...] = ()
    """What an administrator should check, although the member works."""
    why_not_spare: str | None = None
    """Why this voter adds no failure tolerance (raftd.node.admin.spares), as a phrase that follows
    its name. None without a leader."""

    @property
    def why_not_ready(self) -> str:
        """Why the member's agents could not use a lock now, as a phrase that follows its name, or
        an empty string."""
        if not self.reachable:
            return "does not respond"
        if self.problem:
            return f"reports a problem ({self.problem})"
        if self.why_not_spare and self.why_not_spare != DATA_LOST:
            return self.why_not_spare
        return ""


class StoppedUnit(msgspec.Struct, frozen=True):
    """An elected unit for which an administrator has run `raftctl units stop`."""

    unit: str
    by: str
    """The user and the node, as in "alice@node1"."""
    time_ms: int
    confirmed: bool
    """Whether the unit is known to have stopped."""


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the cluster accepts writes, which node is the leader, and its failure tolerance."""

    node: str
    """The node that was queried."""
    cluster_id: str
    role: str
    term: int
    leader: str | None = None
    leader_since_ms: int | None = None
    writable: bool
    reason: str | None = None
    """Why the cluster does not accept writes."""
    voters: int
    quorum: int
    failures_tolerated: int
    """How many more voters may fail before the cluster stops; 0 if it accepts no writes."""
    must_not_stop: tuple[str, ...]
    """The members without which there would be no quorum, and those that have lost data."""
    members: tuple[MemberStatus, ...]
    joint: bool = False
    """Whether a change of voters is in progress, so that two majorities are needed."""
    removed: bool = False
    """Whether the queried node is no longer a member."""
    findings: tuple[Finding, ...] = ()
    """The most severe findings come first."""
    grace_ms: int = 0
    """How much a restart or a change of voters could delay a failover that began now."""
    restore_wait_ms: int = 0
    """For how much longer a restored cluster grants no leases, if its leader reports that."""
    stopped_units: tuple[StoppedUnit, ...] = ()
    """Empty if the queried node cannot examine the services."""

    @property
    def responding(self) -> set[str]:
        return {each.name for each in self.members if each.reachable}

    def member(self, name: str) -> MemberStatus | None:
        return next((member for member in self.members if member.name == name), None)


class Sample(TypedDict):
    name: str
    labels: dict[str, str]
    value: float


class Metric(TypedDict):
    name: str
    kind: str
    """One of counter, gauge and histogram, as in Prometheus."""
    help: str
    samples: list[Sample]


class RecordedEvent(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One observation of a node. io.raftd.Node.varlink lists the kinds and their fields."""

    kind: str
    time_ms: int
    term: int
    leader: str = ""
    previous: str = ""
    previous_term: int = 0
    reason: str = ""
    text: str = ""
    silent: tuple[str, ...] = ()
    duration_ms: int = 0
    paused_ms: int = 0
    boot: str = ""


class MemberEvents(msgspec.Struct, frozen=True, omit_defaults=True):
    """The events of one member, oldest first, or why they are `missing`."""

    node: str
    events: tuple[RecordedEvent, ...]
    missing: str = ""


class QuorumReport(msgspec.Struct, frozen=True):
    """The voters before or after a membership change."""

    voters: tuple[str, ...]
    learners: tuple[str, ...]
    quorum: int
    tolerates: int
    """How many voters may fail, assuming that all of them work."""
    answering: tuple[str, ...]
    """The voters that respond now, or would after the change."""
    may_fail: int
    """How many more voters may fail."""
    caught_up: tuple[str, ...] | None = None
    """The responding voters that count as spares (raftd.node.admin.spares). None if that was not
    examined."""


class ChangeReport(msgspec.Struct, frozen=True):
    """The effect of a membership change, and whether it was made."""

    before: QuorumReport
    after: QuorumReport
    refused: str | None = None
    """Why the change was not made. If `forcible` is set, an administrator can force it."""
    forcible: bool = False
    warnings: tuple[str, ...] = ()
    index: int | None = None
    """The index of the entry that began the change, or None if nothing was changed."""
    join: str = ""
    """The value of `join` for the new host's configuration file, if there is a new host."""
    addresses: dict[str, str] = {}
    """The members' current addresses."""
    already: bool = False
    """Whether the change was refused because the membership is already as requested."""


class LogEntry(msgspec.Struct, frozen=True):
    """One entry, decoded for display. `state` is uncommitted, committed, applied or truncated."""

    index: int
    term: int
    time_ms: int
    kind: str
    """One of no-op, command, configuration, features and check."""
    uid: int | None
    node: str | None
    what: str
    """A description of the entry's content."""
    size: int
    """The size of the encoded record, in bytes."""
    state: str


class SnapshotInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """Describes a snapshot, with the same fields as a backup (raftd.storage.backup)."""

    cluster_id: str
    last_included_index: int
    last_included_term: int
    members: dict[str, str]
    node: str
    version: str
    time_ms: int
    size: int
    sha256: str
    why_not_stored: str | None = None
    """Set by `History.take` if this describes only a temporary copy of the state."""


class SegmentInfo(msgspec.Struct, frozen=True):
    """One file of the log. Indexes and terms are None if it has no live entries."""

    file: str
    first_index: int | None
    last_index: int | None
    first_term: int | None
    last_term: int | None
    used_bytes: int
    size_bytes: int


class LogInfo(msgspec.Struct, frozen=True):
    first_index: int
    last_index: int
    last_term: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    snapshot_term: int
    used_bytes: int
    size_bytes: int
    segments: tuple[SegmentInfo, ...]


class DamageReport(msgspec.Struct, frozen=True):
    file: str
    reason: str
    offset: int | None


class VerificationReport(msgspec.Struct, frozen=True):
    """The result of a verification on request. io.raftd.Node.varlink describes the fields."""

    segments: int
    snapshot_index: int
    size_bytes: int
    damage: tuple[DamageReport, ...]
    repaired: bool
    why_not_repaired: str | None
    kept_in: str | None = None
