"""Builds files in the format of etcd's snapshots."""

import hashlib
import io
import struct

from raftd.etcd.bbolt import write
from raftd.etcd.messages import pb

PAGE = 512


def database(buckets):
    file = io.BytesIO()
    write(file, buckets, PAGE)
    return bytearray(file.getvalue())


def sealed(data):
    return bytes(data) + hashlib.sha256(data).digest()


def put(revision, key, position=0, **fields):
    fields = {"create_revision": revision, "mod_revision": revision, "version": 1, **fields}
    name = struct.pack(">QcQ", revision, b"_", position)
    return name, pb.KeyValue(key=key, **fields).SerializeToString()


def deletion(revision, key):
    return put(revision, key)[0] + b"t", pb.KeyValue(key=key).SerializeToString()


def store(changes, leases=(), **more):
    stored = sorted(
        (struct.pack(">q", id_), pb.StoredLease(ID=id_, TTL=ttl).SerializeToString())
        for id_, ttl in leases
    )
    buckets = {"key": changes, "lease": stored, "meta": [], **more}
    return database({name.encode(): pairs for name, pairs in buckets.items()})
