"""The layout of the data directory, its lock, and the identities of the node and its peers.

    lock         locked by the daemon that uses the directory (flock(2)); contains its PID
    node-id      a document: NodeDocument
    peers        a document: PeersDocument
    standing     a document: Standing; missing until the node is first drained or removed
    keys         raftd.node.keys.keyring; only if the members have their own keys
    events       raftd.node.events.file; it may be missing or corrupt
    hard-state   raftd.storage.hard_state
    wal/         raftd.storage.segment
    snapshots/   raftd.storage.snapshots
    sessions/    raftd.api.leases.session_files; missing until a client has asked for such a file
    state/       raftd.state_machine.database and raftd.daemon.reserve

`node-id` is written first, with incarnation 0. While the incarnation is 0, the node has neither
voted nor acknowledged anything, and a start recreates all other files. Later, all files must exist.
Without `node-id`, none of the others may exist.

Every start writes `node-id` with a new incarnation and without `closed`. A clean shutdown writes
`closed` with the end of the log, and the next start rejects a log that ends earlier. Only the owner
may read these directories (0700).
"""

from __future__ import annotations

import contextlib
import copy
import os
from pathlib import Path

import msgspec

from raftd.raft.configuration import Configuration
from raftd.raft.persistent import HardState
from raftd.storage import document
from raftd.storage.errors import DirectoryDamaged, DirectoryLocked, DirectoryMismatch
from raftd.storage.files import PRIVATE, Files, naming

NODE_ID_BYTES = 16
_RANDOM_BYTES = 8
_STARTS_SHIFT = 32
_CONTENT = ("hard-state", "peers", "wal", "snapshots", "standing")
_LOCK_BYTES = 32


def membership_index(node_id: bytes) -> int:
    """Return the index of the CONFIGURATION entry that added the member with this id. It is 0 for
    the first members. It is the first half of the id, big-endian; the other half is random."""
    return int.from_bytes(node_id[: NODE_ID_BYTES - _RANDOM_BYTES], "big")


def new_node_id(index: int, files: Files) -> bytes:
    return index.to_bytes(NODE_ID_BYTES - _RANDOM_BYTES, "big") + files.random(_RANDOM_BYTES)


def starts(incarnation: int) -> int:
    """Return how many times the node has been started with its directory, counting from 1.

    This is the upper half of an incarnation. The lower half is random. If two incarnations differ
    only in the lower half, the directory was copied."""
    return incarnation >> _STARTS_SHIFT


def next_incarnation(last: int, files: Files) -> int:
    random = int.from_bytes(files.random(_STARTS_SHIFT // 8), "big")
    return (starts(last) + 1) << _STARTS_SHIFT | random


class Identity(msgspec.Struct, frozen=True):
    """The identity of this node. `incarnation` changes at every start."""

    name: str
    node_id: bytes
    cluster_id: bytes
    incarnation: int

    @property
    def membership_index(self) -> int:
        return membership_index(self.node_id)

    @property
    def starts(self) -> int:
        return starts(self.incarnation)


class PeerIdentity(msgspec.Struct, frozen=True):
    """The newest incarnation of a peer that this node has heard from."""

    node_id: bytes
    incarnation: int

    @property
    def membership_index(self) -> int:
        return membership_index(self.node_id)


class Standing(msgspec.Struct, frozen=True):
    """What other members have told this node about its own membership.

    `removed_at` is the last index of the member that reported this node's removal, or 0. `drained`
    means that an administrator does not want this node to be the leader."""

    removed_at: int = 0
    drained: bool = False


class Closed(msgspec.Struct, frozen=True):
    """The end of the log, term and vote when the directory was closed cleanly."""

    last_index: int
    hard_state: HardState


class NodeDocument(msgspec.Struct, frozen=True):
    """The file `node-id`. `initial` has the members with which the cluster started. `lost` has the
    first and last entry that a repair removed although they may have been acknowledged.

    `format` is the document's version. It is 2 if the log may have FEATURES or CHECK entries, and
    at least the format of the state (raftd.state_machine.formats). It is raised before the state's,
    because 0.1.0 rejects a directory of format 3, but would delete a state of that format.

    `migrated` is set once raftd.offline.migration has nothing to do here. 0.1.0 ignores the field
    and drops it when it starts.
    """

    identity: Identity
    initial: Configuration
    closed: Closed | None = None
    lost: tuple[int, int] | None = None
    format: int = 1
    migrated: bool = False


class PeersDocument(msgspec.Struct, frozen=True):
    """The file `peers`: the identity of each known peer, by name."""

    peers: dict[str, PeerIdentity] = {}


def node_in(files: Files, path: Path) -> NodeDocument | None:
    """Read the `node-id` document in `path` without taking the lock. Return None if the directory
    has no data, or if its creation was never completed.

    Raises DirectoryMismatch, DirectoryDamaged, OSError.
    """
    file = path / "node-id"
    found = document.read(files, file, "node-id", NodeDocument)
    if found is None:
        there = [entry for entry in _CONTENT if files.size(path / entry) is not None]
        if there:
            raise DirectoryDamaged(
                file, f"the file is missing, but {there[0]} exists and could belong to any node"
            )
        return None
    return found if found.identity.incarnation else None


class Directory:
    """An open data directory. It is locked until `close`."""

    def __init__(self, files: Files, path: Path, *, make: bool = True) -> None:
        """Lock the directory. With `make`, create it if it is missing.

        Raises DirectoryLocked, DirectoryMismatch, OSError.
        """
        self._files = files
        self.path = path
        self.hard_state = path / "hard-state"
        self.wal = path / "wal"
        self.snapshots = path / "snapshots"
        self._node_id = path / "node-id"
        self._peers = path / "peers"
        self._standing = path / "standing"
        self.documents = (self._node_id, self._peers, self._standing)
        """The name of each of these files is also the kind of its document."""
        if make:
            self._make_directory(path)
        elif not self._exists():
            raise DirectoryMismatch(path, "not a raftd data directory: it contains no node data")
        self._lock = self._take_lock()

    def seen_through(self, files: Files) -> Directory:
        """Return the same locked directory with other `files`. Do not close it."""
        view = copy.copy(self)
        view._files = files  # noqa: SLF001 - our own copy
        return view

    def load(self, name: str | None) -> NodeDocument | None:
        """Read `node-id`. It must belong to `name`, unless that is None. Returns None if the
        directory was never completed. Raises DirectoryMismatch, DirectoryDamaged."""
        found = node_in(self._files, self.path)
        if found is None:
            return None
        if name is not None and found.identity.name != name:
            raise DirectoryMismatch(
                self._node_id,
                f"this directory belongs to node {found.identity.name}, not to {name}; give each"
                " node its own data_dir",
            )
        return found

    def create(self, new: NodeDocument) -> None:
        """Create the contents, even if an earlier attempt was interrupted. Raises DiskFull."""
        assert new.identity.incarnation == 0
        # A killed process may have created some of these without an fsync.
        for ancestor in self.path.parents:
            with contextlib.suppress(PermissionError):
                self._files.fsync_dir(ancestor)
        self.store(new)
        for directory in (self.wal, self.snapshots):
            self._make_directory(directory)
            for name in self._files.listdir(directory):
                self._files.unlink(directory / name)
            self._files.fsync_dir(directory)
        document.remove_if_exists(self._files, self._standing)
        self.store_peers({})

    def store(self, new: NodeDocument) -> None:
        """Write `node-id`; durable on return. Raises DiskFull."""
        document.write(self._files, self._node_id, "node-id", new, new.format)

    def load_peers(self) -> dict[str, PeerIdentity]:
        found = document.read(self._files, self._peers, "peers", PeersDocument)
        if found is None:
            raise DirectoryDamaged(self._peers, "the file is missing")
        return found.peers

    def store_peers(self, peers: dict[str, PeerIdentity]) -> None:
        """Write `peers`; durable on return. Raises DiskFull."""
        document.write(self._files, self._peers, "peers", PeersDocument(peers))

    def load_standing(self) -> Standing:
        return document.read(self._files, self._standing, "standing", Standing) or Standing()

    def store_standing(self, standing: Standing) -> None:
        """Write `standing`; durable on return. Raises DiskFull."""
        document.write(self._files, self._standing, "standing", standing)

    def settle(self) -> None:
        """Sync the directory, so that the files just read are durable. Remove temporary files."""
        self._files.fsync_dir(self.path)
        for path in self.documents:
            document.remove_if_exists(self._files, path.with_name(path.name + ".tmp"))

    def close(self) -> None:
        self._files.close(self._lock)

    def _exists(self) -> bool:
        return any(
            self._files.size(self.path / name) is not None for name in ("node-id", *_CONTENT)
        )

    def _make_directory(self, path: Path, mode: int = PRIVATE) -> None:
        """Create a directory and its parents, each durable before it contains anything. The parents
        are world-readable, because other users may keep their nodes' data there too."""
        if self._files.size(path) is not None:
            return
        if path.parent != path:
            self._make_directory(path.parent, 0o755)
        with contextlib.suppress(FileExistsError):
            self._files.mkdir(path, mode)
        self._files.fsync_dir(path.parent)

    def _take_lock(self) -> int:
        path = self.path / "lock"
        handle = self._files.lock(path)
        if handle is None:
            raise DirectoryLocked(self.path, self._holder(path))
        try:
            text = f"{os.getpid()}\n".encode()
            with naming(path):
                self._files.write_all(handle, text.ljust(_LOCK_BYTES), 0)
        except BaseException:
            self._files.close(handle)
            raise
        return handle

    def _holder(self, path: Path) -> int | None:
        text = self._files.read_file(path, _LOCK_BYTES).strip()
        return int(text) if text.isdigit() else None
