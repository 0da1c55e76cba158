"""Writes files in the format of `etcdctl snapshot save`. raftd.offline.etcd reads them.

Such a file is a bbolt database followed by its SHA-256. These buckets matter:

    key         each change of a key as a KeyValue, by revision. "t" after that marks a deletion
    lease       ID and TTL of each lease
    meta        the last compaction, which may be later than all changes that are left
    auth        whether authentication is on; authUsers and authRoles say for whom
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import BinaryIO

from raftd.etcd import bbolt
from raftd.etcd.messages import pb
from raftd.state_machine.kv.contents import Contents

REVISION = Struct(">QcQ")  # the revision, "_", and a number that orders its changes
COMPACTIONS = b"finishedCompactRev", b"scheduledCompactRev"
_OTHER_BUCKETS = b"alarm auth authRoles authUsers cluster members members_removed".split()


def write(file: BinaryIO, contents: Contents, progress: Callable[[int], object] = int) -> None:
    """Write a store without history to the empty `file`, which must be readable. `progress` gets
    the number of keys so far."""
    buckets: dict[bytes, Iterable[bbolt.Pair]] = dict.fromkeys(_OTHER_BUCKETS, ())
    buckets[b"meta"] = [(name, REVISION.pack(contents.revision, b"_", 0)) for name in COMPACTIONS]
    buckets[b"key"] = _changes(contents, progress)
    buckets[b"lease"] = _leases(contents)
    bbolt.write(file, buckets)
    file.seek(0)
    file.write(hashlib.file_digest(file, "sha256").digest())  # type: ignore[call-overload]


def _changes(contents: Contents, progress: Callable[[int], object]) -> Iterator[bbolt.Pair]:
    """Yield the entries of the `key` bucket: one per key, followed by a dummy deletion.

    etcdutl takes the store's revision from the last change, in `status` and --bump-revision. The
    last entry therefore deletes, at that revision, a key that no client uses."""
    number = 0
    for number, item in enumerate(contents.items(), 1):
        change = pb.KeyValue(
            key=item.key,
            create_revision=item.created,
            mod_revision=item.modified,
            version=item.version,
            value=item.value,
            lease=item.lease,
        )
        yield REVISION.pack(item.modified, b"_", number), change.SerializeToString()
        progress(number)
    last = pb.KeyValue(key=b"raftd/exported")
    yield REVISION.pack(contents.revision, b"_", number + 1) + b"t", last.SerializeToString()


def _leases(contents: Contents) -> Iterator[bbolt.Pair]:
    for id_, ttl_ms in contents.leases():
        lease = pb.StoredLease(ID=id_, TTL=math.ceil(ttl_ms / 1000))
        yield id_.to_bytes(8, signed=True), lease.SerializeToString()
