"""What a node reports about itself and the cluster, for example to `raftctl status` and `log`."""

from __future__ import annotations

import msgspec

from raftd.findings import Finding
from raftd.state_machine.state_hash import Tables


class PeerReport(msgspec.Struct, frozen=True):
    """A leader's view of one follower. `refused` says why the leader refuses it."""

    name: str
    match_index: int
    last_contact_ms: int | None
    refused: str | None = None


class Vitals(msgspec.Struct, frozen=True):
    """What a node adds to its report when somebody asks for the cluster's status."""

    findings: tuple[Finding, ...] = ()
    heard_ms: dict[str, int] = {}
    """how long ago each member's last message arrived"""
    troubles: dict[str, str] = {}
    """the members that it cannot connect to, and why"""
    limits: dict[str, str] = {}
    """settings that should be the same on all members"""
    by_clock: tuple[Finding, ...] = ()
    """findings that hold only if the members' clocks agree. 0.2.0 ignores this and the next."""
    next_entry_bytes: dict[str, int] = {}
    """from a leader: the size of the first committed entry that each follower lacks"""


class NodeReport(msgspec.Struct, frozen=True):
    """What one node reports about itself."""

    name: str
    version: str
    role: str
    term: int
    leader: str | None
    leader_since_ms: int | None
    """Unix time in milliseconds at which this node first saw the current leader"""
    first_index: int
    last_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    disk_used_bytes: int
    uptime_ms: int
    has_quorum: bool
    """true if this node leads, a majority answered within the last election timeout, entries are
    being committed, and the disk accepts writes"""
    problem: str | None = None
    """why this node does not work: disk full, refused by its peers, ..."""
    peers: tuple[PeerReport, ...] = ()
    """empty unless this node leads"""
    supports: int = 0
    """the feature level that this node could use (raftd.state_machine.features)"""
    feature_level: int = 0
    """the feature level that the cluster uses"""
    check_index: int = 0
    """the last check of the state that was applied"""
    check_hash: int = 0
    """the state's hash before that check"""
    tables: Tables = Tables()
    """the last check of the tables, and their hash: see raftd.state_machine.state_hash"""
    drained: bool = False
    priority: int = 1
    warning: str | None = None
    """what an administrator should check, although the node works"""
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

    @property
    def rank(self) -> int:
        """How much this node should lead, compared with the others; 0 if it should not."""
        return 0 if self.drained or self.failures or self.problem is not None else self.priority

    def missing(self, match_index: int) -> int:
        """How many entries a member lacks that has those up to `match_index`."""
        return max(0, self.last_index - max(match_index, self.began_at - 1))


class MemberStatus(msgspec.Struct, frozen=True):
    """Everything that the asked node knows about one member."""

    name: str
    address: str
    voter: bool
    role: str
    """leader, follower, candidate, pre-candidate, learner, removed, or unknown if it does not
    answer"""
    reachable: bool
    last_contact_ms: int | None = None
    match_index: int | None = None
    behind: int | None = None
    """how many entries are missing in this member's durable log"""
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
    """voter; learner; joining: a learner that becomes a voter when it has caught up; leaving: a
    voter only until the current change of members is complete"""
    drained: bool | None = None
    priority: int | None = None
    clock_ms: int | None = None
    """how far its clock is ahead of that of the node that was asked"""
    warnings: tuple[str, ...] = ()
    """what an administrator should check, although the member works"""


class ClusterStatus(msgspec.Struct, frozen=True):
    """Whether the cluster accepts writes, who leads it, and which failures it survives."""

    node: str
    """the node that was asked"""
    cluster_id: str
    role: str
    term: int
    leader: str | None
    leader_since_ms: int | None
    writable: bool
    reason: str | None
    """why the cluster accepts no writes"""
    voters: int
    quorum: int
    failures_tolerated: int
    """how many more voters may fail before the cluster stops; 0 if it accepts no writes"""
    must_not_stop: tuple[str, ...]
    """members without which there is no quorum"""
    members: tuple[MemberStatus, ...]
    joint: bool = False
    """a change of the voters is under way, so two majorities are needed"""
    removed: bool = False
    """the asked node is no longer a member"""
    findings: tuple[Finding, ...] = ()
    """the worst come first"""
    grace_ms: int = 0
    """by how much a restart or a change of voters could delay a failover that began now"""

    @property
    def responding(self) -> set[str]:
        return {each.name for each in self.members if each.reachable}


class QuorumReport(msgspec.Struct, frozen=True):
    """The voters before or after a change of the members."""

    voters: tuple[str, ...]
    learners: tuple[str, ...]
    quorum: int
    tolerates: int
    """how many voters may fail if all of them work now"""
    answering: tuple[str, ...]
    """the voters that work now, or would after the change"""
    may_fail: int
    """how many of the answering voters may fail"""


class ChangeReport(msgspec.Struct, frozen=True):
    """What a change of the members means, and whether it was made."""

    before: QuorumReport
    after: QuorumReport
    refused: str | None = None
    """why the change was not made; if `forcible`, an administrator may force it"""
    forcible: bool = False
    warnings: tuple[str, ...] = ()
    index: int | None = None
    """the index of the entry that began the change, or None if nothing was changed"""
    join: str = ""
    """`join` for the new host's configuration file, if there is a new host"""
    addresses: dict[str, str] = {}
    """the members' addresses now"""
    already: bool = False
    """refused because the members are already as requested"""


class LogEntry(msgspec.Struct, frozen=True):
    """One entry for people. `state` is uncommitted, committed, applied or truncated."""

    index: int
    term: int
    time_ms: int
    kind: str
    """no-op, command, configuration"""
    uid: int | None
    node: str | None
    what: str
    size: int
    """bytes of the encoded record"""
    state: str


class SegmentInfo(msgspec.Struct, frozen=True):
    """One file of the log. Indexes and terms are None if it has no live entries."""

    file: str
    first_index: int | None
    last_index: int | None
    first_term: int | None
    last_term: int | None
    used_bytes: int
    size_bytes: int


class SnapshotInfo(msgspec.Struct, frozen=True):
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
