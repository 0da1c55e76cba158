"""Replaces the contents of a data directory, and keeps the old data.

The directory's path stays the same, because it can be a mount point. The new data is created in the
subdirectory `recovered`. Then the old data moves to another subdirectory, and the new data takes
its place. `node-id` is moved out first and moved in last. While it is missing, the node refuses to
start, and `replace_content` can be called again to finish.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from raftd.storage.document import remove_if_exists
from raftd.storage.errors import storage_errors
from raftd.storage.files import Files

NEW = "recovered"
_NAMES = ("keys", "port-authority", "standing", "peers", "hard-state", "wal", "snapshots")
_STATE = "state"


def is_unfinished(files: Files, path: Path) -> bool:
    """Return whether a replacement in `path` was interrupted and must be finished."""
    return files.size(path / NEW / "node-id") is not None and files.size(path / "node-id") is None


def replace_content(files: Files, path: Path, old: Path) -> None:
    """Durably move the data in `path` to the directory `old`, and the new data to `path`.

    Raises StorageFailed. In that case, call this again with the same `old`.
    """
    new = path / NEW
    with storage_errors("write", path):
        if files.size(old) is None:
            files.mkdir(old)
            files.fsync_dir(path)
        for name in ("node-id", _STATE, *_NAMES):
            if files.size(path / name) is not None and files.size(old / name) is None:
                files.rename(path / name, old / name)
                files.fsync_dir(old)
                files.fsync_dir(path)
        for name in (*_NAMES, "node-id"):
            if files.size(new / name) is not None:
                files.rename(new / name, path / name)
                files.fsync_dir(new)
                files.fsync_dir(path)
    with suppress(OSError):  # the leftover directory is harmless
        remove_if_exists(files, new / "lock")
        files.rmdir(new)
