"""The data directory of a stopped node: `Stopped` reads one, and `seed` creates one.

`Stopped` locks the directory, so no daemon can start there in the meantime. `Stopped.load` reads
and checks everything that a node reads at startup, and changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path
from typing import Self

import msgspec

from raftd.raft.log import Entry
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.state_machine import database
from raftd.state_machine.features import NotSupported
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.storage.directory import Directory, Identity, NodeDocument, new_node_id
from raftd.storage.errors import DirectoryMismatch, storage_errors
from raftd.storage.files import Files
from raftd.storage.hard_state import HardStateFile
from raftd.storage.opening import DirectoryContents, read_contents
from raftd.storage.recovery import Recovery
from raftd.storage.snapshots import Snapshots
from raftd.storage.wal import Wal

_SEGMENT_BYTES = 64 << 20


class Stopped:
    """A locked data directory. Use it as a context manager, which releases the lock on exit."""

    def __init__(
        self, files: Files, path: Path, last_applied: Callable[[Path], int] = lambda _: 0
    ) -> None:
        """Lock the directory. `last_applied` returns the index of the last entry that the state
        machine in the directory has applied.

        Raises DirectoryLocked, StorageFailed, or DirectoryMismatch if it has no raftd data.
        """
        self._last_applied = last_applied
        self.files = files
        self.path = path
        with storage_errors("open", path):
            self.directory = Directory(files, path, make=False)

    def load(self, files: Files | None = None, *, any_end: bool = False) -> DirectoryContents:
        """Read and check everything in the directory.

        `files` can be another view of the same directory, such as an `Overlay`. With `any_end`, the
        log may end before the entry at which it was closed. Raises DirectoryDamaged,
        DirectoryMismatch, StorageFailed.
        """
        files = files or self.files
        with storage_errors("read", self.path):
            directory = self.directory.seen_through(files)
            document = directory.load(None)
            if document is None:
                raise DirectoryMismatch(
                    self.path,
                    "raftd was interrupted while creating this directory, so it contains no data;"
                    " start the node, or run `raftd restore` again",
                )
            last_applied = None if any_end else self.last_applied
            _check_format(self.path / "state" / "kv.db")
            found = read_contents(files, directory, document, last_applied)
            if found.snapshot_file is not None:
                _check_format(found.snapshot_file)
            return found

    def last_applied(self) -> int:
        """Return the last entry that the state has applied, or 0 if the state cannot be read."""
        return self._last_applied(self.path)

    def log(self, found: DirectoryContents) -> AbstractContextManager[Log]:
        """Open the directory's log. `found` is the result of `load`."""
        return self.log_of(found.recovery)

    @contextmanager
    def log_of(self, recovery: Recovery) -> Iterator[Log]:
        """Open a log that was read without the rest of the directory."""
        with storage_errors("read", self.path):
            wal = Wal(self.files, recovery, _SEGMENT_BYTES)
        try:
            yield Log(wal)
        finally:
            wal.close()

    @contextmanager
    def temporary(self, found: DirectoryContents) -> Iterator[Path]:
        """Yield a path in the directory for a temporary file, and remove the file on exit.

        If this process is killed, the next start of the node removes the file.
        """
        path = found.snapshots.new_path()
        found.snapshots.remove(path)
        try:
            yield path
        finally:
            found.snapshots.remove(path)

    def close(self) -> None:
        self.directory.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _check_format(state: Path) -> None:
    try:
        database.format_of(state, KeyValueTables())
    except NotSupported as error:
        raise DirectoryMismatch(state, str(error).removeprefix(f"{state}: ")) from error


class Log:
    """Reads the entries of a stopped node from disk."""

    def __init__(self, wal: Wal) -> None:
        self._wal = wal

    def read(self, first: int, last: int, max_bytes: int) -> list[Entry]:
        """Read entries like `Disk.read`. Raises NotInLog, DirectoryDamaged, StorageFailed."""
        with storage_errors("read", Path("wal")):
            return self._wal.read(first, last, max_bytes)


def seed(
    files: Files,
    path: Path,
    identity: Identity,
    begin: SnapshotMetadata,
    write: Callable[[Path], object],
    *,
    replace: bool = False,
) -> SnapshotMetadata:
    """Create a data directory at `path` whose log is empty and continues after a snapshot.

    `write` is called with a path in `files` and must write the snapshot there. `begin` has the
    snapshot's last index and term, and the members of the new cluster. Return `begin` with the size
    and checksum filled in. `identity` must be new (`new_identity`), so that no peer knows this node
    and it has never voted or acknowledged an entry.

    If `path` already contains a node's data, raise DirectoryMismatch, or with `replace` delete the
    data. After a crash or an error, the directory is treated as empty. Also raises DirectoryLocked,
    DiskFull, StorageFailed, and whatever `write` raises.
    """
    assert identity.incarnation == 0
    with storage_errors("write", path, raise_disk_full=True):
        directory = Directory(files, path)
    with closing(directory):
        with storage_errors("write", path, raise_disk_full=True):
            if not replace and directory.load(None) is not None:
                raise DirectoryMismatch(
                    path, "the directory already contains a node's data; nothing was changed"
                )
            directory.create(NodeDocument(identity, begin.configuration))
            snapshots = Snapshots(files, directory.snapshots)
        temporary = snapshots.new_path()
        try:
            write(temporary)
        except BaseException:
            snapshots.remove(temporary)
            raise
        with storage_errors("write", path, raise_disk_full=True):
            HardStateFile.create(files, directory.hard_state)
            with closing(HardStateFile(files, directory.hard_state)) as hard_state:
                hard_state.save(HardState(begin.last_included_term))
            first_index = begin.last_included_index + 1
            Wal.create(files, directory.wal, identity.cluster_id, _SEGMENT_BYTES, first_index)
            adopted = snapshots.adopt(temporary, snapshots.sync(temporary, begin))
            directory.settle()  # all files must be durable before `node-id` marks them as complete
            started = msgspec.structs.replace(identity, incarnation=1)
            directory.store(NodeDocument(started, begin.configuration, migrated=True))
    return adopted


def new_identity(files: Files, name: str, cluster_id: bytes) -> Identity:
    """Return the identity of an initial member of a new cluster, before its first start."""
    return Identity(name, new_node_id(0, files), cluster_id, 0)
