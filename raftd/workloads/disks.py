"""The records of a replicated disk in the store, and the state of each copy that they imply.

`Record` is the value of DISKS + name, and has no lease. `Report` is the value of REPLICAS + name +
"/" + node, and has the lease of that host's replica daemon. Both are JSON objects. Reports serve
for display and for the administrator's commands; the rules in disk_rules never use them.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import NamedTuple

from raftd.workloads import disk_rules as rules
from raftd.workloads import stored_json
from raftd.workloads.disk_rules import Listing, View

# The states of a copy.
CURRENT, STALE, SYNCING, UNCONFIRMED = "current", "stale", "syncing", "unconfirmed"
DIVERGED, FAILED, BLANK, ABSENT, UNKNOWN = "diverged", "failed", "blank", "absent", "unknown"
MEASURING = -2


class Record(NamedTuple):
    id: str = ""
    """Sixteen hexadecimal digits, which DRBD's metadata also has as its device UUID."""
    directory: str = ""
    hosts: tuple[str, ...] = ()
    """The names of the two members."""
    addresses: tuple[str, ...] = ()
    """The IP address that DRBD uses on each of the `hosts`."""
    port: int = 0
    secret: str = ""
    copies: tuple[str, ...] = ()
    """The hosts on which the disk has been added, and not removed."""
    owners: tuple[str, ...] = ()
    """The owners of the imported files, such as "user postgres" and "group postgres"."""
    cluster: str = ""
    """The id of the cluster in which `current` is valid. A restore creates a new cluster."""
    current: tuple[str, ...] = ()
    """The hosts whose copies have every acknowledged write: see disk_rules."""
    since_ms: int = 0
    """When `current` last changed, by the clock of the host that changed it."""

    def peer_of(self, host: str) -> str:
        return next(each for each in self.hosts if each != host)

    def listing(self, host: str, cluster: str) -> Listing:
        if self.cluster != cluster:
            return rules.MISSING
        return Listing(host in self.current, any(each != host for each in self.current))

    def with_current(self, hosts: Collection[str], cluster: str, now_ms: int) -> Record:
        current = tuple(sorted(hosts))
        since_ms = self.since_ms if (cluster, current) == (self.cluster, self.current) else now_ms
        return self._replace(cluster=cluster, current=current, since_ms=since_ms)


class Report(NamedTuple):
    view: View = View()
    percent: int = -1
    """The progress of the resync, or -1 if there is none."""
    size_bytes: int = 0
    device: str = ""
    diverged: bool = False
    """DRBD has detected a split-brain since the hosts were last connected."""
    problem: str = ""
    """What is wrong with DRBD's configuration."""
    ids: tuple[str, ...] = ()
    """This host's numeric id for each of `Record.owners`."""
    nfs_problem: str = ""
    """How an NFS export of the disk deviates from docs/ha/nfs.md."""
    nfs_identity: tuple[str, ...] = ()
    """Checksums of the exports and of the NFS settings that the hosts must share, if known."""
    stable_device: str = ""
    stalled: bool = False
    """The backing device has pending requests, and has completed none for 30 seconds."""
    resync_paused: bool = False
    """The device has failed as the source of a resync, so the host does not connect to its peer."""
    bad_block: int = -1
    """The first unreadable block of 4 KiB, or -1 if none is known."""
    file_system_errors: int = 0
    """The errors that ext4 has recorded since its last check. Known only while it is mounted."""
    outside_link: str = ""
    """A symbolic link to data that is not replicated, as "LINK -> TARGET"."""
    directory_bytes: int = -1
    """The size of the files that this host could import, MEASURING, or -1 if it is unknown."""

    @property
    def path(self) -> str:
        """The most reliable name of the backing device."""
        return self.stable_device or self.device


class Disk(NamedTuple):
    """A record, with the reports of the hosts whose replica daemons are running."""

    record: Record
    reports: Mapping[str, Report]
    cluster: str = ""
    """The id of this cluster."""

    def seen_by(self, cluster: str, responding: Collection[str]) -> Disk:
        """Return the disk without the reports of silent hosts, whose leases have yet to expire."""
        reports = {host: each for host, each in self.reports.items() if host in responding}
        return Disk(self.record, reports, cluster)

    def listing(self, host: str) -> Listing:
        return self.record.listing(host, self.cluster)

    def is_current(self, host: str) -> bool:
        return self.state(host) == CURRENT

    def state(self, host: str) -> str:
        if (report := self.reports.get(host)) is None:
            return UNKNOWN if host in self.record.copies else ABSENT
        view, listing = report.view, self.listing(host)
        has_diverged = any(each.diverged for each in self.reports.values())
        cases = (
            (CURRENT, rules.before_promotion(listing, view).allows),
            (FAILED, view.disk == rules.DISKLESS),
            (DIVERGED, has_diverged and not listing.me),
            (SYNCING, view.is_peer_good and not view.is_good),
            (BLANK, not view.has_data and (view.is_connected or not self.record.since_ms)),
            (UNCONFIRMED, view.has_data and (listing.me or not listing.exists)),
        )
        return next((state for state, applies in cases if applies), STALE)

    def describe(self, host: str) -> str:
        """Return the rest of a sentence that begins with "the copy". It is also saved in /run."""
        report, peer = self.reports.get(host, Report()), self.record.peer_of(host)
        link = "" if report.view.is_connected else f" (no replication link to {peer})"
        link = f" ({report.path} does not complete requests)" if report.stalled else link
        return {
            CURRENT: f"is current{link}",
            STALE: f"is stale{link}",
            SYNCING: f"is stale (resync: {max(0, report.percent)} %)",
            UNCONFIRMED: f"may be stale until it has been compared with the copy on {peer}",
            DIVERGED: "has diverged (split-brain)",
            FAILED: f"is unavailable, because {report.path} has failed or is not attached",
            BLANK: "has no data yet",
            ABSENT: "has not been added",
            UNKNOWN: "is in an unknown state, because its host or replica daemon does not respond",
        }[self.state(host)]


def unit_of(name: str) -> str:
    """Return the service that makes a disk writable on one host."""
    return f"raftd-disk@{name}.service"


def encode(value: Record | Report) -> str:
    found = value._asdict()
    view = found.pop("view")._asdict() if "view" in found else {}
    return json.dumps(found | view)


def decode_record(value: str | bytes) -> Record | None:
    """Parse a record. Return None if it is invalid, which counts as a missing record."""
    record = stored_json.decode(Record(), value)
    is_plain = record.id.isalnum() and record.secret.isalnum()  # Both are passed to DRBD.
    has_two_hosts = len(set(record.hosts)) == len(record.hosts) == len(record.addresses) == 2
    return record if is_plain and has_two_hosts else None


def decode_all(records: Mapping[str, str], reports: Mapping[str, str]) -> dict[str, Disk]:
    """Combine the values below DISKS and REPLICAS. The keys are given without those prefixes."""
    found = {}
    for name, value in sorted(records.items()):
        if (record := decode_record(value)) is not None:
            texts = {host: reports.get(f"{name}/{host}") for host in record.hosts}
            found[name] = Disk(record, {h: _decode_report(t) for h, t in texts.items() if t})
    return found


def _decode_report(value: str) -> Report:
    view = stored_json.decode(View(), value)  # Its fields are stored among those of the report.
    return stored_json.decode(Report(), value)._replace(view=view)
