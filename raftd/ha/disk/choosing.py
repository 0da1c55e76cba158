"""The administrator's decisions about this host's copy: `use`, `discard` and `remove`.

The caller holds the disk's lock. Each function returns a message, or raises Failure. It passes a
description of what will be lost to `confirm`, which raises an exception unless the user agrees.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from shlex import quote

from raftd.client import calls
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.formats import moment
from raftd.ha.base.plain_files import remove as remove_file
from raftd.ha.disk import copy as copies
from raftd.ha.disk import directory, release, separating
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.drbd import Drbd, run
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.ha.local.files import Files
from raftd.workloads import disk_rules as rules
from raftd.workloads.disks import Disk, Record

Confirm = Callable[[str], None]
CONNECT_S = 30.0


def use(store: Store, copy: Copy, confirm: Confirm) -> str:
    """Declare this copy current, although it may lack writes."""
    name, peer = copy.name, copy.peer
    record = store.read_for(copy)
    listing = record.listing(copy.node, store.cluster)
    if rules.is_current(listing, copy.read_view()):
        return f"the copy of {name} on {copy.node} is already current"
    _check_usable(store, copy, record)
    loss = f"It is unknown whether {peer} has newer data. Any writes that only {peer} has"
    if listing.peer and not listing.me:
        since = moment(record.since_ms)
        loss = f"This copy was recorded as stale at {since}. All writes since about that time"
    confirm(f"{loss} will be lost. Make sure that {peer} is powered off, or no longer uses {name}.")
    _check_usable(store, copy, record)  # The peer may have returned meanwhile.
    store.write_current(record, copy.node)
    force(copy, store.clock)
    return f"the copy of {name} on {copy.node} is now the current one"


def _check_usable(store: Store, copy: Copy, record: Record) -> None:
    """Refuse to declare this copy current if it has no data, or if the peer's may be better."""
    name, peer = copy.name, copy.peer
    disk, _, members = _survey(store, record)
    view = copy.read_view()
    listing = disk.listing(copy.node)
    theirs = disk.reports.get(peer)
    if not view.has_data:
        refuse(
            f"this copy of {name} has no usable data (DRBD reports {view.disk}): use the copy on"
            f" {peer}, or add --mkfs if the disk is new, which erases both copies"
        )
    if disk.is_current(peer) or (listing.peer and view.is_peer_good):
        refuse(f"{peer} has the current copy of {name}: restore the replication link, and wait")
    is_only_peer_listed = listing.peer and not listing.me
    if theirs and theirs.view.has_data and (theirs.view.primary or is_only_peer_listed):
        refuse(f"{peer} has a newer copy of {name}: run this command there")
    if listing.peer and peer in record.copies and members.get(peer) and theirs is None:
        refuse(
            f"{peer} is running, and may have the current copy: start raftd-replica@{name} there."
            f" If its copy is lost, run `raftctl disks remove {name}` there"
        )


def force(copy: Copy, clock: Clock) -> None:
    if not copy.read_view().primary:
        Drbd(copy).setup("primary", "--force")
        release.demote(copy, clock)


def discard(store: Store, copy: Copy, confirm: Confirm) -> str:
    """Resolve a split-brain by overwriting this copy with the peer's."""
    name, peer, drbd = copy.name, copy.peer, Drbd(copy)
    _check_discardable(store, copy)
    if copy.read_view().is_connected:
        return f"the copy of {name} on {copy.node} has not diverged, so nothing was discarded"
    confirm(f"All writes to {name} that {copy.node} has and {peer} lacks will be lost.")
    _check_discardable(store, copy)  # This copy may have become current meanwhile.
    if copy.read_view().link != rules.STANDALONE:
        drbd.disconnect()
    try:
        # DRBD forgets this flag after one connection, and when this host becomes primary.
        drbd.adm("connect", "--discard-my-data")
        if not connects(copy, store.clock):
            refuse(f"cannot connect to {peer}: check the replication link, and `journalctl -k`")
    finally:
        if copy.read_view().link == rules.CONNECTING:
            drbd.disconnect()
    return f"discarded the changes on {copy.node}; `raftctl disks` shows the progress of the resync"


def _check_discardable(store: Store, copy: Copy) -> None:
    disk, view = _survey(store, store.read_for(copy))[0], copy.read_view()
    if disk.listing(copy.node).me or view.primary:
        refuse(f"this copy of {copy.name} is current or in use: `raftctl disks` shows both copies")
    if view.disk == rules.DISKLESS:
        refuse(f"{copy.path} is not attached: run `raftctl doctor`")
    if not disk.is_current(copy.peer):
        refuse(
            f"this may be the only good copy, because the copy on {copy.peer}"
            f" {disk.describe(copy.peer)}: run `raftctl doctor`"
        )


def remove(store: Store, confirm: Confirm) -> str:
    """Remove this host's copy, and the record with the last copy. The files stay on the device."""
    name = store.name
    copy = copies.find(name)
    record = store.read()
    entries = separating.entries_of(store)
    disk, node, members = _survey(store, record or Record())
    if copy and record and (record.id != copy.record.id or node not in record.hosts):
        record = None  # This copy has been replaced, so the record is not this host's to change.
    others = [each for each in disk.record.copies if each != node and each in members]
    if copy is None and (record is None or (others and node not in record.copies)):
        message = f"this host has no copy of the disk {name}: `raftctl disks` lists the copies"
        raise Failure(message, ExitCode.NOT_FOUND)
    current = list(filter(disk.is_current, others))
    listing = disk.listing(node)
    may_be_newest = listing.me or not listing.exists
    if copy is not None:
        _check_unneeded(copy)
        if record and others and not current and may_be_newest and copy.read_view().has_data:
            refuse(
                f"this may be the only current copy of {name}: wait for the resync. To give up the"
                f" disk on both hosts, remove the copy on {others[0]} first. If that host is"
                " permanently lost, use `raftctl members remove`"
            )
    confirm(f"{node} will no longer have a copy of {name}. Its DRBD metadata will be erased.")
    if copy is not None:
        run("systemctl", "disable", "--now", f"raftd-replica@{name}.service", timeout_s=120)
    with _advising_to_restart(copy):
        if record and not others:
            store.delete(entries)
        elif record and may_be_newest:
            store.write_current(record._replace(copies=tuple(others)), *current)
        elif record:
            store.write(record._replace(copies=tuple(others)))
    store.do(calls.delete(store.report_key(node), prefix=False))
    if copy is None:
        return f"removed {name} from {node}"
    _uninstall(copy)
    return f"removed {name} from {node}; the files on {copy.path} were not erased"


@contextmanager
def _advising_to_restart(copy: Copy | None) -> Iterator[None]:
    """Add to a Failure how to start the replica daemon that `remove` has already disabled."""
    try:
        yield
    except Failure as failure:
        if copy is not None:
            daemon = f"raftd-replica@{copy.name}"
            failure.add_note(f"To keep the copy instead, run `systemctl enable --now {daemon}`.")
        raise


def _check_unneeded(copy: Copy) -> None:
    for unit in Files("").sets_with(copy.mount):
        remedy = f"raftctl units remove {quote(unit)}"
        refuse(f"{unit} would start without its data: run `{remedy}` on this host first")
    if copy.read_view().primary:
        refuse(
            f"{copy.name} is in use: run `systemctl stop {copy.record.directory}` first,"
            " which also stops the services that need this mount"
        )


def _uninstall(copy: Copy) -> None:
    """Remove the DRBD resource, its metadata and its files from this host. The metadata must be
    erased, because DRBD would not notice later changes to the device."""
    drbd = Drbd(copy)
    drbd.down()
    if drbd.disk_id() == copy.record.id:
        drbd.meta("wipe-md")
    copy.unmark("state", "diverged", "abandoned", "intact", "stalled")
    saved = map(copy.saved, ("cleared", "links", "unreadable", "json"))
    for path in (drbd.file, f"{directory.UNITS}/{copy.mount}", *saved):
        remove_file(path)
    with suppress(Failure):
        run("systemctl", "daemon-reload")


def _survey(store: Store, record: Record) -> tuple[Disk, str, dict[str, bool]]:
    """Return the disk with fresh reports, this node's name, and whether each member responds."""
    found, status = survey(store.connection)
    reports = found[store.name].reports if store.name in found else {}
    members = {member.name: member.reachable for member in status.members}
    return Disk(record, reports, store.cluster), status.node, members


def connects(copy: Copy, clock: Clock) -> bool:
    end = clock.now() + CONNECT_S
    while copy.read_view().link == rules.CONNECTING and clock.now() < end:
        clock.sleep(0.2)
    return copy.read_view().is_connected
