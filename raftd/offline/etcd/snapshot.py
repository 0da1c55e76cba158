"""Reads files from `etcdctl snapshot save`. raftd.etcd.snapshot_file describes the format."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from typing import BinaryIO

from google.protobuf.message import DecodeError

from raftd.etcd.messages import Message, pb
from raftd.etcd.snapshot_file import COMPACTIONS, REVISION
from raftd.offline.etcd import bbolt
from raftd.offline.etcd.bbolt import Malformed
from raftd.offline.offline import Progress

_HASH_BYTES = 32
_SECTOR = 512
_CHUNK_BYTES = 1 << 20


class Snapshot:
    """A verified etcd snapshot. The constructor and all methods raise Malformed and OSError."""

    def __init__(self, file: BinaryIO) -> None:
        self.size = file.seek(0, os.SEEK_END) - _HASH_BYTES
        if self.size % _SECTOR:
            raise Malformed(
                "the file has no checksum, so it is truncated or was copied from etcd's data"
                " directory"
            )
        self.sha256 = _sha256(file, self.size)
        if self.sha256 != file.read(_HASH_BYTES):
            raise Malformed("SHA-256 checksum mismatch")
        self._database = database = bbolt.Reader(file, self.size)
        if not {b"key", b"meta"} <= database.buckets.keys():
            raise Malformed("the file is a bbolt database of another program")
        # A compaction can be newer than the last change that is left in the file.
        candidates = [value for name, value in database.pairs(b"meta") if name in COMPACTIONS]
        candidates.append(database.last_key(b"key"))
        revisions = [_revision(encoded) for encoded in candidates if encoded]
        self.revision = max([1, *revisions])

    def leases(self) -> Iterator[tuple[int, int]]:
        """Yield the ID and the TTL in seconds of each lease."""
        for name, value in self._database.pairs(b"lease"):
            lease = _decode(pb.StoredLease, value)
            if not lease.ID or name != lease.ID.to_bytes(8, signed=True):
                raise Malformed(f"lease {lease.ID:x} has an invalid ID or is under the wrong key")
            yield lease.ID, lease.TTL

    def changes(self, activity: str) -> Iterator[Message]:
        """Yield all KeyValues, oldest first, and show the progress. A deletion has version 0."""
        progress = Progress(activity, self.size)
        for name, value in self._database.pairs(b"key", progress):
            revision = _revision(name)
            change = _decode(pb.KeyValue, value)
            if len(name) > REVISION.size or not value:  # --bump-revision leaves an empty one
                change = pb.KeyValue(key=change.key)
            elif not (
                change.key
                and 0 < change.version < 2**62
                and 0 < change.create_revision <= change.mod_revision == revision <= self.revision
            ):
                raise Malformed(f"a change at revision {revision} is inconsistent")
            yield change
        progress(self.size)


def _sha256(file: BinaryIO, size: int) -> bytes:
    digest = hashlib.sha256()
    progress = Progress("checksum", size)
    file.seek(0)
    for start in range(0, size, _CHUNK_BYTES):
        digest.update(file.read(min(_CHUNK_BYTES, size - start)))
        progress(start + _CHUNK_BYTES)
    return digest.digest()


def _revision(name: bytes) -> int:
    if len(name) < REVISION.size or name[REVISION.size :] not in (b"", b"t"):
        raise Malformed(f"0x{name[:20].hex()} is not a revision")
    return int(REVISION.unpack_from(name)[0])


def _decode(kind: Message, data: bytes) -> Message:
    try:
        return kind.FromString(data)
    except DecodeError:
        raise Malformed("a key or lease cannot be decoded") from None
