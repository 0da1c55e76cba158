"""`CODES` lists every kind of finding. The meaning of a released code never changes."""

from typing import NamedTuple

WARNING, CRITICAL = "warning", "critical"


class Kind(NamedTuple):
    severity: str = WARNING
    blocks_reboot: bool = False


CODES = {
    "no-quorum": Kind(CRITICAL, blocks_reboot=True),
    "no-leader": Kind(CRITICAL, blocks_reboot=True),
    "no-progress": Kind(CRITICAL, blocks_reboot=True),
    "not-a-member": Kind(CRITICAL, blocks_reboot=True),
    "data-deleted": Kind(CRITICAL, blocks_reboot=True),
    "replica-stalled": Kind(CRITICAL, blocks_reboot=True),
    "replica-corrupt": Kind(CRITICAL),
    "service-down": Kind(CRITICAL),
    "state-diverged": Kind(),
    "disk-full": Kind(),
    "disk-stalled": Kind(),
    "member-refused": Kind(),
    "member-down": Kind(),
    "member-problem": Kind(),
    "link-down": Kind(),
    "link-blocked": Kind(blocks_reboot=True),
    "next-start-fails": Kind(blocks_reboot=True),
    "next-start-unknown": Kind(),
    "leader-degraded": Kind(),
    "not-ready": Kind(blocks_reboot=True),
    "no-tolerance": Kind(blocks_reboot=True),
    "member-not-joined": Kind(),
    "follower-behind": Kind(),
    "disk-slow": Kind(),
    "disk-low": Kind(),
    "elections-frequent": Kind(),
    "clock-wrong": Kind(),
    "certificate": Kind(),
    "bundle-file": Kind(),
    "bundle-outdated": Kind(),
    "member-warning": Kind(),
    "versions-mixed": Kind(),
    "limits-mixed": Kind(),
    "replica-diverged": Kind(),
    "replica-unreadable": Kind(),
    "replica-nfs": Kind(),
    "replica-setup": Kind(),
    "replica-stale": Kind(blocks_reboot=True),
    "service-slow": Kind(),
    "service-ailing": Kind(),
    "service-flapping": Kind(),
    "address-conflict": Kind(),
    "address-unreachable": Kind(),
    "service-unfenced": Kind(),
    "service-unprotected": Kind(),
    "service-held": Kind(blocks_reboot=True),
    "agent-failed": Kind(),
    "service-no-standby": Kind(blocks_reboot=True),
    "service-local-data": Kind(),
    "standby-broken": Kind(),
    "standby-differs": Kind(),
    "service-setup": Kind(),
    "unit-not-enabled": Kind(blocks_reboot=True),
    "settings-unused": Kind(),
    "notify-failed": Kind(),
    "side-job-failed": Kind(),
    "job-failed": Kind(),
    "job-lost": Kind(),
    "job-overdue": Kind(),
    "reboot-stuck": Kind(blocks_reboot=True),
    "backup-failed": Kind(),
    "backup-stale": Kind(),
    "backup-old": Kind(),
    "restart-pending": Kind(),
}
"""In display order: the most severe findings first, and causes before their effects."""
