"""The directory on which a disk is mounted: its checks, its mount unit, and its original files."""

from __future__ import annotations

import grp
import itertools
import os
import pwd
import re
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import names_in
from raftd.ha.disk import contents
from raftd.ha.disk import copy as copies
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.drbd import HEADER, PROGRAM, run
from raftd.ha.systemd.processes import users_of
from raftd.workloads.disks import unit_of

UNITS = "/etc/systemd/system"
_NEEDED = (
    *("/etc/raftd", "/etc/drbd.d", "/etc/systemd", "/var/lib/raftd", "/var/lib/drbd", PROGRAM),
    *("/var/lib/dpkg", "/usr/bin", "/usr/sbin", "/boot", "/run", "/dev", "/proc", "/sys"),
)
"""A standby needs these, so a disk must neither contain them nor be inside them."""
_REPLICA_DAEMONS = "raftd-replica@"
"""A daemon repeatedly measures the directory of a blank disk, but changes nothing in it."""
_IMPORT = """mount -t ext4 "$1" "$3"; rmdir "$3/lost+found"
cp --archive --no-target-directory "$2" "$3"; sync --file-system "$3"; umount --no-mtab "$3"
"""


def check_path(path: str) -> str:
    """Return a path that needs no quoting in unit files and DRBD's files. Raises Failure."""
    if not re.fullmatch(r"/[\w./:+@=,-]{0,200}", path, re.ASCII):
        advice = "use an absolute path of up to 200 letters, digits and the characters _./:+@=,-"
        raise Failure(f"{path!r} is not supported: {advice}", ExitCode.USAGE)
    return path


def overlaps(one: str, other: str) -> bool:
    return Path(one).is_relative_to(other) or Path(other).is_relative_to(one)


def check_unused(path: str) -> None:
    """Raise Failure unless the directory can be copied and replaced now."""
    if any(overlaps(path, each) for each in _NEEDED):
        reason = "is needed by the system: choose the service's own data directory"
    elif Path(path).exists() and not Path(path).is_dir():
        reason = "is not a directory: choose the service's data directory"
    elif inner := _mount_points_in(path):
        reason = f"has a file system mounted on {inner[0]}: unmount it first"
    elif users := users_of(path, _REPLICA_DAEMONS):
        reason = (
            f"is in use by {', '.join(users)}: stop the service, and change any shells to another"
            " directory"
        )
    else:
        return
    refuse(f"{path} {reason}")


def create(path: str) -> None:
    Path(path).mkdir(parents=True, exist_ok=True)


def write_unit(copy: Copy) -> None:
    unit = unit_of(copy.name)
    text = f"""{HEADER}
[Unit]
Description=File system of the replicated disk {copy.name}
Requires={unit}
After={unit}

[Mount]
What=/dev/drbd{copy.minor}
Where={copy.record.directory}
Type=ext4
Options=_netdev,nofail"""
    copies.write_file(f"{UNITS}/{copy.mount}", text)


def fill(copy: Copy, size_bytes: int, lock: int) -> None:
    """Create a file system on the detached backing device, and copy the directory into it.

    The children inherit `lock`, so the device stays detached even if this process is killed. The
    mount is in a namespace of its own, and disappears with them. Raises Failure."""
    source, target = copy.record.directory, f"{copies.RUN}/import"
    create(target)
    options = ("-q", "-F", "-t", "ext4", "-b", "4096", "-E", "nodiscard", "-e", "remount-ro")
    run("mke2fs", *options, copy.path, str(size_bytes // 4096), timeout_s=None, inherits=[lock])
    script = ("sh", "-ec", _IMPORT, "sh", copy.path, source, target)
    run("unshare", "--mount", *script, timeout_s=None, inherits=[lock])


def owners(path: str) -> tuple[str, ...]:
    """Return the names of the users and groups that own files in a directory."""
    found = set()
    for uid, gid in {(each.st_uid, each.st_gid) for _, each in contents.walk(path)}:
        with suppress(KeyError):
            found.add(f"user {pwd.getpwuid(uid).pw_name}")
        with suppress(KeyError):
            found.add(f"group {grp.getgrgid(gid).gr_name}")
    return tuple(sorted(found))


def clear(copy: Copy) -> None:
    """Move the original files to DIRECTORY.before-raftd, once. A service that starts without the
    mount then finds an empty directory that belongs to root, instead of old data."""
    path, done = Path(copy.record.directory), copy.saved("cleared")
    if Path(done).exists():
        return
    if names_in(str(path)):
        names = (f"{path}.before-raftd{number or ''}" for number in itertools.count())
        path.rename(next(each for each in names if not os.path.lexists(each)))
    elif path.exists():
        path.rmdir()
    path.mkdir(parents=True)
    run("sync", str(path.parent))
    copies.write_file(done, "")


def _mount_points_in(path: str) -> list[str]:
    mount_points = [mount.directory for mount in read_mounts()]
    return [point for point in mount_points if Path(point).is_relative_to(path)]
