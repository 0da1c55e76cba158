"""What a node reports about itself and the cluster, for example to `raftctl status` and `log`."""

from __future__ import annotations

import msgspec

from raftd.findings import Finding
from raftd.state_machine.state_hash import Tables
from raftd.storage.disk import SegmentInfo


class PeerReport(msgspec.Struct, frozen=True):
    """A leader's view of one follower. `refused` says why the leader refuses it."""

    name: str
    match_index: int
    """0 if the leader does not know yet what the follower has saved."""
    last_contact_ms: int | None
    """The time since the last response, or else since the leader began to contact the follower."""
    refused: str | None = None


class Vitals(msgspec.Struct, frozen=True):
    """What a node adds to its report when the cluster's status is requested."""

    findings: tuple[Finding, ...] = ()
    heard_ms: dict[str, int] = {}
    """How long ago each member's last message arrived."""
    troubles: dict[str, str] = {}
    """The members that this node cannot connect to, and why."""
    limits: dict[str, str] = {}
    """This node's values of the settings that should be equal on all members."""
    by_clock: tuple[Finding, ...] = ()
    """Findings that are valid only if the members' clocks agree. 0.2.0 ignores this field and the
    next."""
    next_entry_bytes: dict[str, int] = {}
    """On a leader, the size of the first committed entry that each follower lacks."""
    data_bytes: int | None = None
    """The size of the log, the snapshots and the state, if known. 0.6.0 lacks this field."""


class NodeReport(msgspec.Struct, frozen=True):
    """What one node reports about itself."""

    name: str
    version: str
    role: str
    term: int
    leader: str | None
    leader_since_ms: int | None
    """The Unix time in milliseconds at which this node first saw the current leader."""
    first_index: int
    last_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    disk_used_bytes: int
    """The size of the log and the snapshot, without the state."""
    uptime_ms: int
    has_quorum: bool
    """Whether this node is the leader, a majority responded within the last election timeout,
    entries are being committed, and the disk accepts writes."""
    problem: str | None = None
    """Why this node does not work, for example a full disk or refusal by its peers."""
    peers: tuple[PeerReport, ...] = ()
    """Empty unless this node is the leader."""
    supports: int = 0
    """The highest feature level that this node supports (raftd.state_machine.features)."""
    feature_level: int = 0
    """The feature level that the cluster uses."""
    check_index: int = 0
    """The index of the last state check that was applied."""
    check_hash: int = 0
    """The state's hash before that check."""
    tables: Tables = Tables()
    """The last check of the tables, and their hash: see raftd.state_machine.state_hash."""
    drained: bool = False
    priority: int = 1
    warning: str | None = None
    """Something that an administrator should check, although the node works."""
    time_ms: int = 0
    """Unix milliseconds by this node's own clock when it was asked."""
    began_at: int = 1
    """The index of the first entry of this cluster, as far as this node knows."""
    vitals: Vitals | msgspec.UnsetType = msgspec.UNSET
    uncommitted_ms: int = 0
    """For how long this leader has committed nothing, if that counts as an outage. 0.3.0 lacks this
    field and the following ones."""
    failures: int = 0
    """The recent failures as the leader, while this node backs off (raftd.node.backoff)."""
    save_ms: int = 0
    last_save_ms: int = 0
    """The expected and the last time of a write to the log."""
    links_ms: dict[str, int] = {}
    """The results of a probe, if one was requested."""
    grace_ms: int = 0
    """For how much longer a grace period delays the expiry of sessions (raftd.node.sessions)."""
    data_lost: bool = False
    """Whether the node runs on data files that were deleted. 0.5.0 lacks this field."""
    restore_wait_ms: int = 0
    handovers: bool = False
    """Whether the node supports raftd.node.sessions.handovers. 0.6.0 lacks this field and the
    following ones."""
    due_index: int | None = None
    """What the cluster had committed five seconds ago, if known (raftd.node.commit_history)."""
    voters: tuple[str, ...] = ()
    outgoing_voters: tuple[str, ...] = ()
    """The two halves of this node's latest configuration."""
    data_corrupt: bool = False
    """Whether the node knows of corruption in its log or snapshot (raftd.node.integrity)."""
    is_unconfirmed: bool = False
    """Whether the node has had corrupt files, and no comparison has confirmed its state since."""
    is_disk_full: bool = False
    """Whether the disk had almost no space or inodes when it was last measured, as it is for
    `vitals`. No write need have failed yet. 0.7.0 lacks this field."""

    @property
    def saved_commit_index(self) -> int:
        """The last saved entry that this node knows to be committed. Every leader has it too."""
        return min(self.last_index, self.commit_index)

    @property
    def is_suspect(self) -> bool:
        """Whether a faulty disk may have changed a value in the node's state."""
        return self.data_corrupt or self.is_unconfirmed

    @property
    def rank(self) -> int:
        """The effective leadership priority: 0 if the node is drained, backing off or unhealthy."""
        return 0 if self.failures or self._is_drained_or_unhealthy else self.priority

    @property
    def only_backs_off(self) -> bool:
        """Whether the node is healthy and not drained, but avoids leadership for a while."""
        return self.failures > 0 and not self._is_drained_or_unhealthy

    @property
    def _is_drained_or_unhealthy(self) -> bool:
        return self.drained or self.problem is not None or self.data_lost

    def missing(self, match_index: int) -> int:
        """Return how many entries a member lacks if its log ends at `match_index`."""
        return max(0, self.last_index - max(match_index, self.began_at - 1))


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


class ClusterStatus(msgspec.Struct, frozen=True):
    """Whether the cluster accepts writes, which node is the leader, and its failure tolerance."""

    node: str
    """The node that was queried."""
    cluster_id: str
    role: str
    term: int
    leader: str | None
    leader_since_ms: int | None
    writable: bool
    reason: str | None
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

    @property
    def responding(self) -> set[str]:
        return {each.name for each in self.members if each.reachable}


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
    examined, as by a leader of 0.6.0."""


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
