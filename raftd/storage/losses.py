"""Compares a running node's files with their paths, which is all that its next start will have.

The functions describe each file that was deleted, replaced or truncated. They neither open the log
nor delay a save. Call them through `Disk.losses`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage import document, snapshots
from raftd.storage.directory import Directory, Identity
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch
from raftd.storage.files import Files


def of_file(files: Files, path: Path, sizes: range, *, is_replaced: bool = False) -> Iterator[str]:
    if (size := files.size(path)) is None:
        yield f"{path} is missing"
    elif is_replaced:
        yield f"{path} was replaced"
    elif size not in sizes:
        yield f"{path} has {size} bytes instead of {sizes[-1]}"


def of_document(path: Path, is_current: Callable[[], object]) -> Iterator[str]:
    """`is_current` reads the document as a start does, and returns whether it is the node's own."""
    try:
        if is_current():
            return
    except (DirectoryDamaged, DirectoryMismatch, FileNotFoundError):
        pass
    yield f"{path} {'is corrupt or was replaced' if path.exists() else 'is missing'}"


def of_directory(directory: Directory, own: Identity) -> Iterator[str]:
    path = directory.path
    yield from of_document(
        path / "node-id", lambda: (found := directory.load(own.name)) and found.identity == own
    )
    yield from of_document(path / "peers", lambda: directory.load_peers() is not None)
    yield from of_document(path / "standing", directory.load_standing)
    yield from of_document(directory.snapshots, directory.snapshots.is_dir)


def of_snapshot(files: Files, directory: Path, own: SnapshotMetadata) -> Iterator[str]:
    file = directory / snapshots.file_name(own.last_included_index, own.last_included_term, "snap")
    yield from of_file(files, file, range(own.size, own.size + 1))
    meta = file.with_suffix(".meta")
    yield from of_document(meta, lambda: document.read(files, meta, snapshots.KIND, dict))
