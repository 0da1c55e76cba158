"""`read_mounts` lists the mounts that a process sees. See proc_pid_mountinfo(5) for the format.

It reads only /proc, so a file system that does not respond cannot block it.
"""

from __future__ import annotations

import errno
import re
from pathlib import Path
from typing import NamedTuple

from raftd.ha.base.strict_files import Unreadable

_EXITED = {errno.ENOENT, errno.ESRCH, errno.EINVAL}
"""The errors for a process that is gone, or is a zombie."""


class Mount(NamedTuple):
    id: str
    device: str
    """The device number, as "major:minor"."""
    root: str
    """The directory within the file system that is mounted, which is "/" except in bind mounts."""
    directory: str
    """The mount point."""
    is_writable: bool
    kind: str
    """The type of the file system, such as "ext4"."""
    source: str
    """The path of the block device, or any other text for a file system without one."""


def read_mounts(process: str = "/proc/self") -> list[Mount]:
    """Return the mounts of the process with this directory in /proc, or none if it has exited.
    Raises Unreadable."""
    path = Path(process, "mountinfo")
    try:
        text = path.read_text(errors="replace")
    except OSError as error:
        if error.errno in _EXITED:
            return []
        raise Unreadable(path, error.strerror) from error
    return [_parse_mount(line) for line in text.split("\n") if line]


def _parse_mount(line: str) -> Mount:
    fields = line.split(" ")
    mount_id, _parent_id, device, root, directory, options = fields[:6]
    # The number of optional fields varies, and a hyphen marks their end.
    kind, source, *_ = fields[fields.index("-") + 1 :]
    return Mount(
        id=mount_id,
        device=device,
        root=_decode_path(root),
        directory=_decode_path(directory),
        is_writable=options.startswith("rw"),
        kind=kind,
        source=_decode_path(source),
    )


def _decode_path(path: str) -> str:
    """Replace the octal escapes that the kernel writes for whitespace and backslashes."""
    if "\\" not in path:
        return path
    return re.sub(r"\\(\d{3})", lambda escape: chr(int(escape[1], 8)), path)
