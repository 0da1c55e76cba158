"""The checks that keep `raftctl disks add` from overwriting data on a device."""

from __future__ import annotations

import os
import re
from pathlib import Path

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.device_names import is_same, stable_name
from raftd.ha.disk.drbd import Drbd, run
from raftd.ha.systemd.processes import users_of
from raftd.quantities import size
from raftd.workloads import disk_rules as rules
from raftd.workloads.disks import Disk, Report

ID_PREFIX = b"raft".hex().upper()
"""The id of each disk begins with this, which identifies raftd's own metadata."""
_NO_ID = "0" * 16
_SMALLEST_BYTES = 16 << 20


def check_device(copy: Copy, before: Copy | None, resources: str) -> str:
    """Return the id in the device's metadata, or an empty string if the device is blank."""
    device, view, real = copy.device, copy.read_view(), os.path.realpath(copy.device)
    if before is not None and view.disk != rules.DISKLESS:
        attached = f"/dev/{name}" if (name := before.kernel_name()) else before.path
        if not is_same(device, attached):
            refuse(
                f"{copy.name} is attached to {stable_name(attached)}: to replace that device, run"
                f" `raftctl disks remove {copy.name}` first"
            )
        return before.record.id
    if view.primary:
        refuse(f"{copy.name} is in use on this host: move or stop its service first")
    if real in map(os.path.realpath, re.findall(r'disk\s+"?(/[^\s";]+)', resources)):
        refuse(f"{device} belongs to another DRBD resource: choose another device")
    _exclusive_size(device)
    found = Drbd(copy).disk_id()
    if found.startswith(ID_PREFIX) and copy.record.id in {"", found}:
        return found
    signatures = set(run("wipefs", "--noheadings", "--output=TYPE", device).split())
    # An interrupted `add` may have left metadata without an id. drbdadm always writes one.
    if found == _NO_ID and Drbd(copy).is_blank():
        signatures.discard("drbd")
    elif found:
        signatures.add("drbd")
    if signatures:
        refuse(f"{device} contains data ({', '.join(sorted(signatures))}): {_advice(copy)}")
    return ""


def _advice(copy: Copy) -> str:
    """Return advice for finding the right device, after one with data was rejected.

    The advice never suggests erasing the rejected device, whose data may belong to anybody."""
    devices_with_metadata = set()
    for line in run("lsblk", "--raw", "--noheadings", "--output=PATH,UUID").splitlines():
        columns = line.split()  # A device without a UUID has only one column.
        if len(columns) == 2 and columns[1] == copy.record.id.lower():
            devices_with_metadata.add(stable_name(columns[0]))
    if devices_with_metadata:
        names = " and ".join(sorted(devices_with_metadata))
        return (
            f"the metadata of {copy.name} is on {names}. Specify the original"
            " device, and never a snapshot or a clone of it"
        )
    return "choose an empty device from `lsblk --fs`. Names such as /dev/sda can change at any boot"


def _exclusive_size(device: str) -> int:
    """Return the size of a block device in bytes. Raises Failure if anything is using it."""
    if not Path(device).is_block_device():
        raise Failure(f"{device} is not a block device: `lsblk` lists them", ExitCode.USAGE)
    # O_EXCL below detects only mounts and other exclusive users, so this looks for processes that
    # have the device open. udev does not count, because it opens devices only briefly.
    processes = users_of(os.path.realpath(device))
    users = [process for process in processes if "udev" not in process]
    if users:
        refuse(f"{device} is in use by {', '.join(users)}: choose an unused device")
    try:
        with os.fdopen(os.open(device, os.O_RDONLY | os.O_EXCL), "rb") as file:
            return file.seek(0, os.SEEK_END)
    except OSError as error:
        refuse(f"{device} is mounted, in use or broken ({error.strerror}): choose an unused device")


def check_blank_device(copy: Copy, disk: Disk) -> None:
    """Raise Failure if a blank device is too small, or unsafe to add. DRBD declares any peer of a
    blank device up to date, so the peer must really be current."""
    listing, peer = disk.listing(copy.node), disk.reports.get(copy.peer, Report())
    may_be_newer = disk.record.id and (listing.me or not listing.exists)
    if may_be_newer and not disk.is_current(copy.peer):
        refuse(
            f"the previous device of this host may have the only current copy of {copy.name}: if"
            f" that device is lost, run `raftctl disks use {copy.name}` on {copy.peer} first"
        )
    needed = peer.size_bytes if peer.view.has_data else _SMALLEST_BYTES
    needed += needed // 32768 + 36 * 1024  # DRBD's bitmap and activity log
    if _exclusive_size(copy.device) < needed:
        refuse(f"{copy.device} is too small: use a device with at least {size(needed)}")
