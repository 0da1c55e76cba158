"""`RecordedSet`: compares this host's set with the cluster's records, and keeps them up to date.

The records are the set's needs and claim (raftd.workloads.set_records), and the entries for its
replicated disks (raftd.workloads.disk_users). A holder uses them in this order:

1. `confirm` reads them with the lock, and commits the claim before anything starts.
2. `update` records changes while the set runs.
3. `release` clears the claim's hazards after the set has stopped, and before the lock is released.

Every agent also records that its host has the set (raftd.workloads.host_records).

A restore can lose the record. Every agent therefore keeps a `RecordCopy`, from which it completes
the record of a new cluster.

The claim comes before the start, because the start may already change data.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.client.values import Compare, Delete, Put
from raftd.errors import CallFailed
from raftd.ha.agent.own_setup import OwnSetup
from raftd.ha.agent.queue import Queue, is_queued
from raftd.ha.agent.tenure import Tenure
from raftd.ha.local.host import Host
from raftd.workloads import disk_users, keys, services, set_records, vetoes
from raftd.workloads.set_records import Claimant, RecordCopy, Risk, SetRecord

POLL_S = 5.0
"""How often the records are read. A start does not rely on that: see `confirm`."""
VETOED_POLL_S = 1.0
"""How often the records are read while they forbid a start, or a write must be retried."""


class RecordedSet:
    def __init__(
        self,
        own: OwnSetup,
        tenure: Tenure,
        queue: Queue,
        host: Host,
        machine: str,
        copy: RecordCopy | None,
    ) -> None:
        self._own = own
        self._tenure = tenure
        self._queue = queue
        self._host = host
        self._claimant = Claimant("", machine, "")
        self._identified_lease: int | None = None
        """The lease for which `_claimant` was read. A lease outlives no change of the cluster."""
        self.record = SetRecord(queue.unit)
        self.copy = copy
        """What this host remembers of the record. The agent saves it regularly."""
        self._disk_entries: dict[str, str] = {}
        self._revision = -1
        """The store's revision just before the records were read."""
        self._is_claimant_active = False
        """The lease in another host's claim has the lock, so that host will release its claim."""
        self._read_at = -POLL_S
        self._had_lock = False
        """This host had the lock at the last `poll` that was due."""
        self._write_at = 0.0
        """`update` does not retry a failed write before this time."""
        self._registered_lease = 0
        """The lease with which `register` has succeeded."""
        self._register_at = 0.0
        """`register` does not retry before this time."""

    # ---- what the records mean for this host, as of the last read

    @property
    def lacking_mounts(self) -> list[str]:
        return vetoes.lacking_mounts(self.record, self._own.for_start())

    @property
    def lacking_storage(self) -> list[str]:
        """A veto for each recorded replicated disk or mount that this host's set lacks."""
        disks = disk_users.lacking(self._disk_entries, self._own.replicated_disks)
        return [disk_users.advice(self._queue.unit, disk) for disk in disks] + self.lacking_mounts

    @property
    def vetoes(self) -> list[str]:
        """All reasons why the records forbid a start on this host."""
        setup = self._own.for_start()
        messages = self.lacking_storage + vetoes.lacking_safeguards(self.record, setup)
        messages += vetoes.without_data(self.record, setup, self._claimant)
        if self._tenure.has_lock or not self._is_claimant_active:
            messages += vetoes.in_use_elsewhere(self.record, setup, self._claimant)
        return messages

    @property
    def lacking_addresses(self) -> list[str]:
        return vetoes.lacking_addresses(self.record, self._own.for_start())

    @property
    def other_file_systems(self) -> list[str]:
        return vetoes.other_file_systems(self.record, self._own.for_start())

    @property
    def has_unrecorded_uuids(self) -> bool:
        recorded = self.record.needs.mounts
        mounts = self._own.for_start().mounts
        return any(uuid and not recorded.get(mount) for mount, uuid in mounts.items())

    @property
    def must_stay(self) -> bool:
        """Whether only this host has the set's data."""
        return bool(self.record.data_node) and self.record.claim.is_of(self._claimant)

    @property
    def has_unrecorded_data(self) -> bool:
        """Whether the running set seems to have local data that does not keep it here yet."""
        is_accepted = Risk.LOCAL_DATA in self.record.needs.accepted
        return self._own.sees_data and not (is_accepted or self.must_stay)

    @property
    def has_unreleased_claim(self) -> bool:
        record = self.record
        is_own = record.claim.is_of(self._claimant) and not record.is_claim_unknown
        return is_own and bool(record.claim.in_use)

    @property
    def needs_claim(self) -> bool:
        """Whether a start without a committed claim could damage or lose data."""
        setup = self._own.for_start()
        has_disks = bool(setup.mounts or self._own.replicated_disks)
        return self.record.protects_data or has_disks or bool(setup.hazards)

    # ---- reading

    def poll(self, *, is_urgent: bool = False) -> bool:
        """Read the records if that is due, and return whether they were read."""
        interval_s = VETOED_POLL_S if is_urgent else POLL_S
        # The previous holder has just released its claim, which must not veto its successor.
        is_new_holder = self._tenure.has_lock and not self._had_lock
        if self._host.now() < self._read_at + interval_s and not (is_urgent and is_new_holder):
            return False
        self._read_at = self._host.now()
        self._had_lock = self._tenure.has_lock
        with suppress(CallFailed):
            self.read()
            return True
        return False

    def read(self) -> None:
        """Read the records from the local node, unless its store is unchanged. Raises CallFailed.

        When this host acquires the lock, its node has applied everything that was written before.
        Later changes are covered by the conditions of `_write`."""
        queue = self._queue
        if self._identified_lease != self._tenure.lease:
            node, cluster = queue.identity()
            self._claimant = self._claimant._replace(node=node, cluster=cluster)
            self._identified_lease = self._tenure.lease
            self._revision = -1
        prefix = keys.disks_of(queue.unit)
        page = queue.page(prefix)
        if page.revision == self._revision:
            return
        record = set_records.load(queue.unit, queue.get, self._claimant.cluster)
        is_active = False
        if record.claim.in_use and not record.claim.is_of(self._claimant):
            candidates = services.merge_hold(queue.candidates())
            is_active = bool(candidates) and candidates[0].lease == record.claim.lease
            if not is_active:
                # The host may have released its claim and its lock between the two reads.
                latest = set_records.load(queue.unit, queue.get, self._claimant.cluster)
                is_active = latest.claim != record.claim
                record = latest
        self.record = record
        self._is_claimant_active = is_active and not record.is_claim_unknown
        self._disk_entries = {
            item.key.removeprefix(prefix): item.value.decode(errors="replace")
            for item in page.items
        }
        if self._complete_record():
            self._revision = page.revision

    def _complete_record(self) -> bool:
        """Add what a restore has lost to the record, and update the copy. Return False if the
        record must be read again. Raises CallFailed."""
        stored = self.record
        cluster = self._claimant.cluster
        # The vetoes apply even while the write fails.
        self.record = stored.completed(self.copy, cluster)
        if self.record != stored:
            self._write(self.record, self.record.changes(stored))
            return False
        self.copy = stored.copy_for(cluster)
        return True

    # ---- writing

    def confirm(self) -> bool:
        """Commit this host's claim before a start. Return False if this host has lost the lock, or
        if the record has changed since `read`. Raises CallFailed.

        The caller has the locks of the replicated disks. Their entries are written again, so that a
        concurrent `raftctl disks separate` either sees those locks or fails its comparison."""
        unit = self._queue.unit
        own = self._own
        tenure = self._tenure
        # A set that is partly running continues even if the fence cannot be armed.
        is_fenced = tenure.is_fenced if tenure.may_be_running else own.starts_fenced
        # A mount removes local data from the record only in `update`, when it has been mounted.
        setup = own.for_claim(is_fenced=is_fenced)._replace(moving=())
        record = self.record.claimed(self._claimant, tenure.lease, setup, is_fenced=is_fenced)
        # Even an unchanged claim is written, so that a release that has timed out cannot follow.
        values = record.changes(self.record, rewrites_claim=True)
        values[f"{keys.HOLDERS}{unit}"] = self._claimant.node
        for disk, when in own.replicated_disks.items():
            values[keys.disks_of(unit) + disk] = when
        return self._write(record, values, lock_lease=tenure.lease)

    def update(self) -> None:
        """Bring the record in line with the set that is running here."""
        self.poll()
        if self._revision < 0 or self._host.now() < self._write_at:
            return
        if self._running_record() == self.record:
            self.register()
            return
        self._write_at = self._host.now() + VETOED_POLL_S
        with suppress(CallFailed):
            self.read()
            record = self._running_record()
            lock_lease = self._tenure.hold or self._tenure.lease
            self._write(record, record.changes(self.record), lock_lease)

    def register(self) -> None:
        """Record that this host has the set, unless that is known. No start waits for this."""
        lease = self._tenure.lease
        if lease == self._registered_lease or self._host.now() < self._register_at:
            return
        self._register_at = self._host.now() + POLL_S
        queue = self._queue
        with suppress(CallFailed):
            node, _ = queue.identity()
            key = keys.hosts_of(queue.unit) + node
            # A delayed write must not follow the removal of the set from this host.
            has_agent = is_queued(queue.unit, lease)
            if queue.get(key) is not None or queue.write(Put(key, ""), only_if=[has_agent]):
                self._registered_lease = lease

    def _running_record(self) -> SetRecord:
        tenure = self._tenure
        setup = self._own.while_running(is_fenced=tenure.is_fenced)
        return self.record.claimed(self._claimant, tenure.lease, setup, is_fenced=tenure.is_fenced)

    def release(self) -> None:
        """Clear the hazards of this host's claim. The caller has made sure that they have ended.
        Raises CallFailed."""
        self.read()
        record = self.record.released()
        if self.has_unreleased_claim and self._write(record, record.changes(self.record)):
            self._host.debug("released the claim", "claim")

    def drop(self) -> None:
        """Record that this host no longer has the set. If the queue is empty, also delete the
        unit's history, its other hosts, and a record that protects nothing. Raises CallFailed.

        Any other record stays for the hosts whose agents are only absent. So do all records of a
        stopped set, until its last host has dropped it."""
        self.read()
        record = self.record
        hosts = keys.hosts_of(record.unit)
        if self._queue.get(hosts + self._claimant.node) is not None:
            self._queue.write(Delete(hosts + self._claimant.node))
        has_no_agent = Compare(keys.UNITS + record.unit, held=0)
        stop_key = f"{keys.STOPS}{record.unit}"
        if self._queue.get(stop_key) is not None:
            if self._queue.keys(hosts):
                return  # A host whose agent is only absent must not start the set when it returns.
            self._queue.write(Delete(stop_key), only_if=[has_no_agent])
        if record.protects_data and record.is_claim_unknown:
            return  # Without the history, the outdated claim would be valid again.
        if not (record.protects_data or record.needs.accepted or self._queue.candidates()):
            unit = self._queue.unit
            deletes = [Delete(keys.needs_of(unit)), Delete(keys.claim_of(unit))]
            self._queue.write(*deletes, only_if=self._unchanged())
        self._queue.drop_record()
        if self._queue.keys(hosts) and not self._queue.candidates():
            self._queue.write(Delete(hosts, prefix=True), only_if=[has_no_agent])

    def _write(self, record: SetRecord, values: dict[str, str], lock_lease: int = 0) -> bool:
        """Write the values of a new record, unless the record has changed or `lock_lease` has left
        the queue."""
        conditions = self._unchanged()
        if lock_lease:
            conditions.append(is_queued(self._queue.unit, lock_lease))
        puts = [Put(key, value) for key, value in values.items()]
        self._read_at = -POLL_S  # Even a write that fails may take effect.
        is_written = self._queue.write(*puts, only_if=conditions)
        if is_written:
            self.record = record
        return is_written

    def _unchanged(self) -> list[Compare]:
        return [Compare(key, modified=revision) for key, revision in self.record.revisions.items()]
