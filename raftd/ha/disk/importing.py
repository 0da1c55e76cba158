"""`create`: the import of a directory into a blank disk, by `raftctl disks use --mkfs`."""

from __future__ import annotations

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.formats import size
from raftd.ha.base.plain_files import text_of
from raftd.ha.disk import contents, directory
from raftd.ha.disk.choosing import Confirm, connects, force
from raftd.ha.disk.copy import Copy, write_file
from raftd.ha.disk.drbd import Drbd
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.workloads import disk_rules as rules
from raftd.workloads.disks import MEASURING

_MEASURE_S = 120.0
"""How long the import waits for the size of the peer's directory."""
_NOISE_BYTES = 2 << 20
"""Empty MariaDB or PostgreSQL servers differ by up to 1 MiB. 100,000 integers add about 4 MiB."""
_MAX_LINKS = 5


def create(store: Store, copy: Copy, lock: int, confirm: Confirm) -> str:
    """Import the directory, and return a message. The caller holds `lock`. Raises Failure.

    The files go directly to the backing device, and DRBD declares it up to date only afterwards. An
    interrupted import therefore leaves a blank disk, and a finished one is never repeated. A
    record of the progress in the store could be out of date after a restore."""
    name, path, drbd = copy.name, copy.record.directory, Drbd(copy)
    not_blank = f"{name} already has data, so nothing was imported: `raftctl disks` shows its state"
    if copy.read_view().link == rules.DOWN:
        drbd.up()
    if not copy.read_view().has_data and not connects(copy, store.clock):
        refuse(
            f"cannot verify that the copy on {copy.peer} is blank: run `raftctl disks add` there,"
            f" and allow TCP port {copy.record.port} between the hosts"
        )
    record = store.read_for(copy)
    view = copy.read_view()
    if view.disk != rules.INCONSISTENT or view.peer_disk != rules.INCONSISTENT:
        refuse(not_blank)
    _check_unused(path)
    directory.create(path)
    links = dict(contents.outside_links(copy, contents.walk(path)))
    sizes, warning = _compare(store, copy)
    if warnings := warning + _links_warning(links):
        confirm(f"{path} contains {sizes}. {warnings}".strip())
    size_bytes, before = copy.size_bytes(), contents.fingerprint(path)
    drbd.down()
    if not drbd.is_blank():
        refuse(not_blank)
    try:
        directory.fill(copy, size_bytes, lock)
    except Failure as failure:
        _check_unchanged(path, before)
        raise Failure(f"cannot import {path}, which is unchanged: {failure}") from None
    drbd.up()
    record = record._replace(owners=directory.owners(path))
    _check_unchanged(path, before)
    store.write_current(record, copy.node)
    force(copy, store.clock)
    if links:
        accepted = {*text_of(copy.saved("links")).splitlines(), *links.values()}
        write_file(copy.saved("links"), "\n".join(sorted(accepted)))
    return f"imported {path} into {name} ({sizes}); `raftctl disks` shows the initial sync"


def _check_unused(path: str) -> None:
    directory.check_unused(path)
    for file, user in contents.mapped_files(path):
        refuse(f"{file!r} is mapped into the memory of {user}: stop that program, and try again")


def _check_unchanged(path: str, fingerprint: int) -> None:
    _check_unused(path)
    if contents.fingerprint(path) != fingerprint:
        refuse(
            f"{contents.last_changed(path)!r} changed during the import, so the disk is still"
            f" blank: stop every service and job that writes to {path}, and try again"
        )


def _compare(store: Store, copy: Copy) -> tuple[str, str]:
    """Return the sizes of both directories, and a warning if the peer may have the data.
    Both may have files, because installing a database server creates an empty database."""
    peer = copy.peer
    own_bytes = contents.size_bytes(copy.record.directory)
    end = store.clock.now() + _MEASURE_S
    peer_bytes = _size_on_peer(store, copy)
    while peer_bytes == MEASURING and store.clock.now() < end:
        store.clock.sleep(1)
        peer_bytes = _size_on_peer(store, copy)
    if peer_bytes >= 0:
        peer_size = size(peer_bytes)
    else:
        peer_size = "an amount that raftd-replica has not reported"
    sizes = f"{size(own_bytes)} on this host, and {peer_size} on {peer}"
    # The peer's directory may be slightly larger, unless there is nothing to import here.
    tolerance_bytes = min(own_bytes / 2 + 65536, _NOISE_BYTES) if own_bytes else 0
    if peer_bytes == MEASURING or peer_bytes > own_bytes + tolerance_bytes:
        return sizes, f"If {peer} has the service's data, run this command there instead. "
    return sizes, ""


def _size_on_peer(store: Store, copy: Copy) -> int:
    """Return the peer's `Report.directory_bytes`, or MEASURING if the peer has no report."""
    disks, _ = survey(store.connection)
    disk = disks.get(copy.name)
    if disk is None or copy.peer not in disk.reports:
        return MEASURING
    return disk.reports[copy.peer].directory_bytes


def _links_warning(links: dict[str, str]) -> str:
    """Return a warning about links and their targets, or an empty string if there are none."""
    if not links:
        return ""
    first_links = sorted(links.items())[:_MAX_LINKS]
    shown = ", ".join(f"{link} -> {target}" for link, target in first_links)
    more = f" and {len(links) - _MAX_LINKS} more" if len(links) > _MAX_LINKS else ""
    return (
        f"The data behind these links will not be replicated: {shown}{more}. If the service needs"
        " that data after a failover, move it into the directory first."
    )
