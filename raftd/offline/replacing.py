"""Puts a new data directory in the place of an old one, and keeps the old data.

The path of the directory stays the same, because it can be a mount point. The new data are made in
its subdirectory `recovered`. Then the old data move to another subdirectory, and the new data take
their place. `node-id` is the first file to go and the last to come. In between it is missing, so
the node refuses to start, and `replace_content` can be called again to finish.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from raftd.storage.document import remove_if_there
from raftd.storage.errors import storage_errors
from raftd.storage.files import Files

NEW = "recovered"
_NAMES = ("keys", "standing", "peers", "hard-state", "wal", "snapshots")
_STATE = "state"


def is_unfinished(files: Files, path: Path) -> bool:
    """True if a replacement was begun in `path` and has to be finished."""
    return files.size(path / NEW / "node-id") is not None and files.size(path / "node-id") is None


def replace_content(files: Files, path: Path, old: Path) -> None:
    """Move the data in `path` to the directory `old`, and the new data to `path`. All of this is
    durable at the end.

    Raises StorageFailed. Then call it again with the same `old`.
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
    with suppress(OSError):  # it does no harm
        remove_if_there(files, new / "lock")
        files.rmdir(new)
