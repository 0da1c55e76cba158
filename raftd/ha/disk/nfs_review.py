"""`review`: compares this host's NFS exports of a disk with the setup in docs/ha/nfs.md."""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import numbers_in
from raftd.ha.disk import nfs
from raftd.ha.disk.copy import Copy, find
from raftd.ha.local import settings as unit_settings
from raftd.ha.local.files import Files
from raftd.ha.systemd import properties
from raftd.ha.systemd.unit import disk_of, ip_of

_TRACKER = "nfsdcld.service"
_SHARED_SETTINGS = ("nfsd.scope", "nfsd.port", "nfsdcld.storagedir")
"""The settings that must be equal on both hosts."""


def review(copy: Copy) -> tuple[str, tuple[str, ...]]:
    """Return the values of `Report.nfs_problem` and `Report.nfs_identity`."""
    if not Path(f"{nfs.TOP}/usr/sbin/exportfs").exists() or not nfs.exports(copy):
        return "", ("", "")
    try:
        settings = nfs.settings()
        problem = next(_problems(copy, settings), "")
    except Failure as failure:
        return f"the server cannot be checked: {failure}", ()
    directory = copy.record.directory
    exports = [tuple(export) for export in nfs.configured() if export.reaches(directory)]
    shared_settings = [settings.get(name) for name in _SHARED_SETTINGS]
    return problem, (_checksum(exports), _checksum(shared_settings))


def _checksum(values: object) -> str:
    return f"{zlib.crc32(ascii(values).encode()):x}"


def _problems(copy: Copy, settings: Mapping[str, str]) -> Iterator[str]:
    """Yield the deviations from the supported setup.

    The caller must take only the first, because each check assumes that the earlier ones passed."""
    files = Files("")
    state = settings.get("nfsdcld.storagedir", "/var/lib/nfs/nfsdcld")
    for path, _, options in nfs.exports(copy):
        if "async" in options:
            yield f"{path} is exported with async, which loses acknowledged writes"
        if nfs.is_inside(copy.record.directory, path) or nfs.is_inside(state, path):
            yield f"the export {path} must be a subdirectory of the disk without the server's state"
        # A fixed fsid keeps file handles valid on both hosts. 0 and "root" denote NFSv4's root.
        fsid_options = {option for option in options if option.startswith("fsid=")}
        if not fsid_options - {"fsid=0", "fsid=root"}:
            yield f"the export {path} needs a nonzero fsid"
    sets_with_disk = set(files.sets_with(copy.mount))
    sets_with_server = set(files.sets_with(nfs.SERVER))
    sets_with_both = sets_with_disk & sets_with_server
    if not sets_with_both:
        yield "nfs-server is not elected together with this disk"
    elected_unit = min(sets_with_both)
    units = {member.name for member in files.members(elected_unit)}
    yield from _network_problems(copy, settings, units)
    yield from _lock_problems(settings, state, units)
    if unit_settings.load(elected_unit).check is None:
        yield "no health check watches the server's threads"


def _network_problems(copy: Copy, settings: Mapping[str, str], units: set[str]) -> Iterator[str]:
    addresses = {each.strip() for each in settings.get("nfsd.host", "*").split(",")}
    for kind, port in sorted(nfs.ports(copy)):
        if kind != "tcp":
            yield f"the server uses {kind}, so raftd could not end a freeze of the disk"
        addresses.update(nfs.sockets(port, "state", "listening"))
    if others := addresses - set(map(ip_of, units)):
        yield f"the server listens on {min(others)}, which is not a floating address of its set"


def _lock_problems(settings: Mapping[str, str], state: str, units: set[str]) -> Iterator[str]:
    if settings.get("nfsd.vers3", "y").lower() not in nfs.OFF:
        yield "NFSv3 is enabled, and its locks do not fail over"
    # Linux 6.12 delegates a file to the first client that reclaims it, which then locks it locally.
    if any(numbers_in(f"{nfs.TOP}/proc/sys/fs/leases-enable")):
        yield "fs.leases-enable is not 0, so a client could take another's lock in a failover"
    disks = [find(name) for name in map(disk_of, units) if name]
    if not any(nfs.is_inside(state, each.record.directory) for each in disks if each):
        yield f"nfsdcld keeps its state in {state}, which is not on a replicated disk of the set"
    if _TRACKER not in units or not {*properties.value(_TRACKER, "Requires").split()} & units:
        yield "nfsdcld needs PartOf=nfs-server.service and RequiresMountsFor= for its state"
    # Debian 12 ignores the setting. Debian 13 applies it, and starts the server with nfsdctl.
    start = properties.value(nfs.SERVER, "ExecStart")
    if not settings.get("nfsd.scope") or not ("unshare" in start or "nfsdctl" in start):
        yield "the server has no shared scope, so clients lose their locks in a failover"
