"""`SetAside` keeps data that a running node is about to discard, until an administrator deletes it.

    set-aside-TIME/*.seg, *.snap, *.meta    the log and the snapshot from before a repair
    set-aside-TIME/state-INDEX.db           a backup (raftd.storage.backup) from before a reseed

Files are kept as hard links, which take no additional space and need no readable data. No node ever
reads or deletes such a directory.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path

from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.storage import backup
from raftd.storage.files import Files
from raftd.storage.snapshots import Snapshots


def timestamp(unix_time: float) -> str:
    """Return the time in UTC, in a form suitable for file names."""
    return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(unix_time))


class SetAside:
    """One such directory, which is created when it is first used. Call the methods from worker
    threads. They raise OSError, and what they have kept is durable when they return."""

    def __init__(self, files: Files, snapshots: Snapshots, data: Path, unix_time: float) -> None:
        self._files = files
        self._snapshots = snapshots
        self.path = data / f"set-aside-{timestamp(unix_time)}"

    def keep(self, paths: Iterable[Path]) -> None:
        """Keep the files at `paths`, unless they are missing or are already kept."""
        self._create()
        for path in paths:
            with suppress(FileNotFoundError, FileExistsError):
                self._files.link(path, self.path / path.name)
        self._files.fsync_dir(self.path)

    def keep_state(self, copy: Path, about: backup.Backup) -> Path:
        """Turn the `copy` of a state into a backup, keep it, and return its path. The size and the
        checksum in `about` are filled in here."""
        unknown = SnapshotMetadata(0, 0, Configuration(()))
        with closing(self._snapshots.open_file(copy, unknown)) as reader:
            about = about._replace(size=reader.metadata.size, sha256=reader.metadata.checksum)
        handle = self._files.open(copy)
        try:
            self._files.write_all(handle, backup.trailer(about), about.size)
            self._files.fsync(handle)
        finally:
            self._files.close(handle)
        self._create()
        path = self.path / f"state-{about.last_included_index}.db"
        with suppress(FileExistsError):  # an attempt in the same second has saved the same state
            self._files.link(copy, path)
        self._files.fsync_dir(self.path)
        return path

    def _create(self) -> None:
        with suppress(FileExistsError):
            self._files.mkdir(self.path)
        self._files.fsync_dir(self.path.parent)
