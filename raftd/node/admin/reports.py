"""What a node reports about itself and the cluster, for example to `raftctl status` and `log`."""

from __future__ import annotations

import msgspec

from raftd.findings import Finding
from raftd.state_machine.state_hash import Tables
from raftd.workloads.host_records import Inventory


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
    """Findings that are valid only if the members' clocks agree."""
    next_entry_bytes: dict[str, int] = {}
    """On a leader, the size of the first committed entry that each follower lacks."""
    data_bytes: int | None = None
    """The size of the log, the snapshots and the state, if known."""
    inventory: Inventory | None = None
    """The sets and jobs of this node's host, if known. 0.7.0 lacks this field."""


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
    """For how long this leader has committed nothing, if that counts as an outage."""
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
    """Whether the node runs on data files that were deleted."""
    restore_wait_ms: int = 0
    handovers: bool = False
    """Always set, because a node of 0.7.0 otherwise skips this node in a handover."""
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
