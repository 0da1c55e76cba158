"""The files of `etcdctl snapshot save`: `Snapshot` reads one, and `write` makes one.

Such a file is a bbolt database and its SHA-256. These buckets matter:

    key         each change of a key as a KeyValue, by revision. "t" after that marks a deletion
    lease       ID and TTL of each lease
    meta        the last compaction, which may be later than all changes that are left
    auth        whether authentication is on; authUsers has the users
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import BinaryIO

from google.protobuf.message import DecodeError

from raftd.etcd.messages import Message, pb
from raftd.offline.etcd import bbolt
from raftd.offline.etcd.bbolt import Malformed
from raftd.offline.offline import Progress

_REVISION = Struct(">QcQ")  # the revision, "_", and a number that orders its changes
_COMPACTIONS = b"finishedCompactRev", b"scheduledCompactRev"
_OTHER_BUCKETS = b"alarm auth authRoles authUsers cluster members members_removed".split()
_HASH_BYTES = 32
_SECTOR = 512
_PIECE = 1 << 20


class Snapshot:
    """Everything here raises Malformed and OSError."""

    def __init__(self, file: BinaryIO) -> None:
        self.size = file.seek(0, os.SEEK_END) - _HASH_BYTES
        if self.size % _SECTOR:
            raise Malformed(
                "it has no checksum, so it is incomplete or a copy from etcd's data directory"
            )
        self.sha256 = _sha256(file, self.size)
        if self.sha256 != file.read(_HASH_BYTES):
            raise Malformed("its SHA-256 has changed")
        self._database = database = bbolt.Reader(file, self.size)
        if not {b"key", b"meta"} <= database.buckets.keys():
            raise Malformed("it is a database of another program")
        ends = [value for name, value in database.pairs(b"meta") if name in _COMPACTIONS]
        ends.append(database.last_key(b"key"))
        self.revision = max([1, *(_revision(each) for each in ends if each)])
        self.users: list[bytes] = []
        """Empty if authentication is off."""
        if (b"authEnabled", b"\1") in database.pairs(b"auth"):
            self.users = [name for name, _ in database.pairs(b"authUsers")]

    def leases(self) -> Iterator[tuple[int, int]]:
        """IDs and TTLs in seconds."""
        for name, value in self._database.pairs(b"lease"):
            lease = _decode(pb.StoredLease, value)
            if not lease.ID or name != lease.ID.to_bytes(8, signed=True):
                raise Malformed(f"lease {lease.ID:x} is out of place")
            yield lease.ID, lease.TTL

    def changes(self, activity: str) -> Iterator[Message]:
        """KeyValues, the oldest first. A deletion has version 0. Shows its progress."""
        progress = Progress(activity, self.size)
        for name, value in self._database.pairs(b"key", progress):
            revision, change = _revision(name), _decode(pb.KeyValue, value)
            if len(name) > _REVISION.size or not value:  # --bump-revision leaves an empty one
                change = pb.KeyValue(key=change.key)
            elif not (
                change.key
                and 0 < change.version < 2**62
                and 0 < change.create_revision <= change.mod_revision == revision <= self.revision
            ):
                raise Malformed(f"a change at revision {revision} contradicts itself")
            yield change
        progress(self.size)


def write(
    file: BinaryIO, revision: int, keys: Iterable[Message], leases: Iterable[tuple[int, int]]
) -> None:
    """Write a store that is compacted at `revision` to the empty `file`, which must be readable.

    `keys` are KeyValues in the order of their mod_revision, and `leases` are in that of their IDs.
    """
    buckets: dict[bytes, Iterable[bbolt.Pair]] = dict.fromkeys(_OTHER_BUCKETS, ())
    buckets[b"meta"] = [(name, _REVISION.pack(revision, b"_", 0)) for name in _COMPACTIONS]
    buckets[b"key"] = _changes(keys, revision)
    buckets[b"lease"] = (
        (id_.to_bytes(8, signed=True), pb.StoredLease(ID=id_, TTL=ttl).SerializeToString())
        for id_, ttl in leases
    )
    bbolt.write(file, buckets)
    file.write(_sha256(file, file.seek(0, os.SEEK_END)))


def _changes(keys: Iterable[Message], revision: int) -> Iterator[bbolt.Pair]:
    """etcdutl takes the last change for the store's revision, in `status` and --bump-revision. So
    the last one deletes a key that no client has."""
    number = 0
    for number, each in enumerate(keys):
        yield _REVISION.pack(each.mod_revision, b"_", number), each.SerializeToString()
    last = pb.KeyValue(key=b"raftd/exported")
    yield _REVISION.pack(revision, b"_", number + 1) + b"t", last.SerializeToString()


def _sha256(file: BinaryIO, size: int) -> bytes:
    digest, progress = hashlib.sha256(), Progress("checksum", size)
    file.seek(0)
    for start in range(0, size, _PIECE):
        digest.update(file.read(min(_PIECE, size - start)))
        progress(start + _PIECE)
    return digest.digest()


def _revision(name: bytes) -> int:
    if len(name) < _REVISION.size or name[_REVISION.size :] not in (b"", b"t"):
        raise Malformed(f"0x{name[:20].hex()} is not a revision")
    return int(_REVISION.unpack_from(name)[0])


def _decode(kind: Message, data: bytes) -> Message:
    try:
        return kind.FromString(data)
    except DecodeError:
        raise Malformed("a key or lease in it cannot be decoded") from None
