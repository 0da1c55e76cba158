"""`CODES` defines every kind of finding, and what follows from it.

Nodes and raftctl take all of these properties from the table. The meaning of a released code never
changes.
"""

from enum import Enum, Flag, auto
from typing import NamedTuple

WARNING = "warning"
CRITICAL = "critical"


class Subject(Flag):
    """What the subject of a finding identifies."""

    CLUSTER = auto()
    MEMBER = auto()
    UNIT = auto()
    DISK = auto()
    JOB = auto()
    SETTING = auto()
    FILE = auto()


class Blocks(Enum):
    """The hosts whose reboot a finding blocks."""

    NO_HOST = auto()
    ALL_HOSTS = auto()
    INVOLVED_HOSTS = auto()
    """The hosts that the cause lists as involved, and the subject if that is a member."""
    OTHER_HOSTS = auto()
    """All hosts except the subject."""


class Effect(Flag):
    """How raftctl reacts to a finding. By default, a reboot only waits while it is blocked."""

    NONE = 0
    REFUSES_REBOOT = auto()
    """A blocked host would not come back, so its reboot fails instead of waiting."""
    REFUSES_RESTART = auto()
    """The node of a blocked host would not come back, so its restart fails."""
    REFUSES_BOTH = REFUSES_REBOOT | REFUSES_RESTART
    REFUSES_SWITCHOVER = auto()
    """A service of a blocked host would not start elsewhere, so the host's reboot fails."""
    FAILS_STRICT_DRAIN = auto()
    """A blocked host is needed even after its services have moved."""
    POSTPONES_OTHER_RESTARTS = auto()
    """No node except the subject restarts."""
    PROLONGS_RESTART = auto()
    """If the finding appears during the subject's restart, the restart lasts until it clears."""
    EXPLAINS_FAILED_WRITES = auto()
    """The cause says why the cluster cannot write, and is shown without its subject."""


class Kind(NamedTuple):
    subject: Subject
    severity: str
    blocks: Blocks = Blocks.NO_HOST
    effects: Effect = Effect.NONE
    never_muted: bool = False
    """Only a warning needs this mark, because no critical finding can be muted. A single cause can
    have the same mark (raftd.findings)."""

    @property
    def can_be_muted(self) -> bool:
        return self.severity == WARNING and not self.never_muted


CODES = {
    "no-quorum": Kind(Subject.CLUSTER, CRITICAL, Blocks.ALL_HOSTS, Effect.EXPLAINS_FAILED_WRITES),
    "no-leader": Kind(Subject.CLUSTER, CRITICAL, Blocks.ALL_HOSTS, Effect.EXPLAINS_FAILED_WRITES),
    "no-progress": Kind(Subject.CLUSTER, CRITICAL, Blocks.ALL_HOSTS, Effect.EXPLAINS_FAILED_WRITES),
    "not-a-member": Kind(Subject.MEMBER, CRITICAL, Blocks.ALL_HOSTS, Effect.EXPLAINS_FAILED_WRITES),
    "old-cluster-running": Kind(Subject.CLUSTER, CRITICAL),
    "member-duplicated": Kind(Subject.MEMBER, CRITICAL, Blocks.INVOLVED_HOSTS, Effect.REFUSES_BOTH),
    "store-full": Kind(Subject.CLUSTER, CRITICAL),
    "data-deleted": Kind(Subject.MEMBER, CRITICAL, Blocks.INVOLVED_HOSTS, Effect.REFUSES_BOTH),
    "replica-stalled": Kind(Subject.DISK, CRITICAL, Blocks.INVOLVED_HOSTS),
    "replica-corrupt": Kind(Subject.DISK, CRITICAL),
    "service-down": Kind(Subject.UNIT, CRITICAL),
    "state-diverged": Kind(Subject.MEMBER, WARNING, never_muted=True),
    "disk-full": Kind(Subject.MEMBER, WARNING),
    "disk-stalled": Kind(Subject.MEMBER, WARNING),
    "member-refused": Kind(Subject.MEMBER, WARNING),
    "member-down": Kind(Subject.MEMBER, WARNING),
    "member-problem": Kind(Subject.MEMBER, WARNING),
    "link-down": Kind(Subject.MEMBER, WARNING),
    "link-blocked": Kind(Subject.MEMBER, WARNING, Blocks.INVOLVED_HOSTS, Effect.REFUSES_BOTH),
    "address-outdated": Kind(Subject.MEMBER, WARNING),
    "next-start-fails": Kind(Subject.MEMBER, WARNING, Blocks.INVOLVED_HOSTS, Effect.REFUSES_BOTH),
    "next-start-unknown": Kind(Subject.MEMBER, WARNING),
    "leader-degraded": Kind(Subject.MEMBER, WARNING),
    "not-ready": Kind(Subject.MEMBER, WARNING, Blocks.ALL_HOSTS, never_muted=True),
    "restore-waiting": Kind(Subject.CLUSTER, WARNING),
    "no-tolerance": Kind(Subject.CLUSTER, WARNING, Blocks.INVOLVED_HOSTS, never_muted=True),
    "member-not-joined": Kind(Subject.MEMBER, WARNING),
    "follower-behind": Kind(Subject.MEMBER, WARNING),
    "disk-slow": Kind(Subject.MEMBER, WARNING),
    "disk-low": Kind(Subject.MEMBER, WARNING),
    "elections-frequent": Kind(Subject.CLUSTER, WARNING),
    "clock-wrong": Kind(Subject.MEMBER | Subject.CLUSTER, WARNING),
    "certificate": Kind(Subject.MEMBER, WARNING),
    "bundle-file": Kind(Subject.MEMBER, WARNING),
    "bundle-outdated": Kind(Subject.CLUSTER, WARNING),
    "member-warning": Kind(Subject.MEMBER, WARNING, effects=Effect.PROLONGS_RESTART),
    "port-waiting": Kind(
        Subject.MEMBER,
        WARNING,
        Blocks.ALL_HOSTS,
        Effect.POSTPONES_OTHER_RESTARTS | Effect.PROLONGS_RESTART,
    ),
    "port-exposed": Kind(Subject.MEMBER, WARNING, effects=Effect.PROLONGS_RESTART),
    "port-unprotected": Kind(Subject.MEMBER, WARNING),
    "port-unusable": Kind(Subject.MEMBER, WARNING),
    "versions-mixed": Kind(Subject.CLUSTER, WARNING),
    "limits-mixed": Kind(Subject.SETTING, WARNING),
    "replica-diverged": Kind(Subject.DISK, WARNING),
    "replica-unreadable": Kind(Subject.DISK, WARNING),
    "replica-nfs": Kind(Subject.DISK, WARNING),
    "replica-setup": Kind(Subject.DISK | Subject.UNIT, WARNING),
    "replica-stale": Kind(Subject.DISK, WARNING, Blocks.INVOLVED_HOSTS, Effect.FAILS_STRICT_DRAIN),
    "service-slow": Kind(Subject.UNIT, WARNING),
    "service-ailing": Kind(Subject.UNIT, WARNING),
    "service-flapping": Kind(Subject.UNIT, WARNING),
    "address-conflict": Kind(Subject.UNIT, WARNING),
    "address-unreachable": Kind(Subject.UNIT, WARNING),
    "service-unfenced": Kind(Subject.UNIT, WARNING),
    "service-unprotected": Kind(Subject.UNIT, WARNING),
    "service-held": Kind(Subject.UNIT, WARNING, Blocks.INVOLVED_HOSTS),
    "service-not-stopped": Kind(Subject.UNIT, WARNING),
    "agent-failed": Kind(Subject.UNIT, WARNING),
    "setup-missing": Kind(Subject.MEMBER, WARNING),
    "service-no-standby": Kind(Subject.UNIT, WARNING, Blocks.INVOLVED_HOSTS),
    "service-local-data": Kind(Subject.UNIT, WARNING, Blocks.INVOLVED_HOSTS),
    "service-manual-failover": Kind(Subject.UNIT, WARNING),
    "standby-broken": Kind(Subject.UNIT, WARNING),
    "preflight-failed": Kind(
        Subject.UNIT, WARNING, Blocks.INVOLVED_HOSTS, Effect.REFUSES_SWITCHOVER
    ),
    "standby-differs": Kind(Subject.UNIT, WARNING),
    "service-setup": Kind(Subject.UNIT, WARNING),
    "unit-not-enabled": Kind(Subject.MEMBER, WARNING, Blocks.INVOLVED_HOSTS, Effect.REFUSES_REBOOT),
    "settings-unused": Kind(Subject.FILE, WARNING),
    "notify-failed": Kind(Subject.UNIT, WARNING),
    "side-job-failed": Kind(Subject.UNIT, WARNING),
    "job-failed": Kind(Subject.JOB, WARNING),
    "job-lost": Kind(Subject.JOB, WARNING),
    "job-overdue": Kind(Subject.JOB, WARNING),
    "reboot-stuck": Kind(Subject.MEMBER | Subject.CLUSTER, WARNING, Blocks.OTHER_HOSTS),
    "reboot-blocked": Kind(Subject.MEMBER, WARNING),
    "backup-failed": Kind(Subject.MEMBER, WARNING),
    "backup-stale": Kind(Subject.MEMBER, WARNING),
    "backup-old": Kind(Subject.MEMBER, WARNING),
    "restart-pending": Kind(Subject.MEMBER, WARNING),
}
"""In display order: the most severe findings first, and causes before their effects."""

STOPPED_NODE_CODES = {
    "config-invalid": Kind(Subject.MEMBER, CRITICAL),
    "data-lost": Kind(Subject.MEMBER, CRITICAL),
    "data-damaged": Kind(Subject.MEMBER, CRITICAL),
    "node-down": Kind(Subject.MEMBER, CRITICAL),
    "node-silent": Kind(Subject.MEMBER, CRITICAL),
    "not-checked": Kind(Subject.MEMBER, WARNING, never_muted=True),
}
"""The codes that only `raftctl doctor` reports, if the local node does not respond."""

_OF_LATER_RELEASE = Kind(Subject.CLUSTER, WARNING, never_muted=True)


def kind_of(code: str) -> Kind:
    """Return the properties of a code. An unknown code, as from a newer node, has no effects."""
    return CODES.get(code) or STOPPED_NODE_CODES.get(code) or _OF_LATER_RELEASE
