"""Encodes a log entry as a record: the same bytes on disk, between nodes and in memory.

    offset  size  field       (little-endian, unsigned)
    0       4     crc32       zlib.crc32 of everything after it, payload included
    4       4     length      bytes of payload
    8       8     index
    16      8     term
    24      8     time_ms     Unix ms, the leader's wall clock at creation; informational only
    32      1     type        EntryType
    33      ...   payload

A record is valid if and only if it is complete, its type is known, index and term are in
[1, 2**63), and the checksum is right. The leader encodes each record once, and followers verify the
checksum that the leader computed.
"""

from __future__ import annotations

import struct
from zlib import crc32

from raftd.raft import configuration
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType

HEADER = struct.Struct("<IIQQQB")
HEADER_SIZE = HEADER.size
MAX_PAYLOAD = 64 << 20
_CHECKSUM = struct.Struct("<I")
_BODY = struct.Struct("<IQQQB")
_LIMIT = 2**63
_TYPES = {int(entry_type): entry_type for entry_type in EntryType}
_CONFIGURATION = EntryType.CONFIGURATION


class RecordError(ValueError):
    """There is no valid record at `offset`; `reason` says why."""

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(f"no valid record at byte {offset}: {reason}")
        self.offset = offset
        self.reason = reason


def encode(index: int, term: int, entry_type: EntryType, payload: bytes, time_ms: int) -> bytes:
    """Return the record of one entry. `payload` is at most MAX_PAYLOAD bytes."""
    assert len(payload) <= MAX_PAYLOAD
    body = _BODY.pack(len(payload), index, term, time_ms, entry_type) + payload
    return _CHECKSUM.pack(crc32(body)) + body


def decode(buffer: bytes | memoryview, offset: int = 0) -> Entry:
    """Decode the entry whose record starts at `offset`. Raises RecordError."""
    return _decode(memoryview(buffer), offset, offset + 1)[0]


def decode_all(buffer: bytes | memoryview) -> list[Entry]:
    """Decode records that follow each other without gaps and fill `buffer`. Raises RecordError."""
    return _decode(memoryview(buffer), 0, len(buffer)) if buffer else []


def _decode(view: memoryview, offset: int, stop: int) -> list[Entry]:
    """Decode entries from `offset` on, up to the first one that ends at `stop` or later."""
    entries = []
    while True:
        left = len(view) - offset
        if left < HEADER_SIZE:
            raise RecordError(offset, f"only {left} bytes are left; a header has {HEADER_SIZE}")
        checksum, length, index, term, _, number = HEADER.unpack_from(view, offset)
        if length > MAX_PAYLOAD or HEADER_SIZE + length > left:
            raise RecordError(offset, f"the payload of {length} bytes is incomplete or too large")
        end = offset + HEADER_SIZE + length
        if crc32(view[offset + 4 : end]) != checksum:
            raise RecordError(offset, f"wrong checksum (index {index}, term {term})")
        entry_type = _TYPES.get(number)
        if entry_type is None:
            raise RecordError(offset, f"unknown entry type {number}")
        if not (0 < index < _LIMIT and 0 < term < _LIMIT):
            raise RecordError(offset, f"index {index} or term {term} out of range")
        raw = view[offset:end].tobytes()
        members = None
        if entry_type is _CONFIGURATION:
            members = _configuration(raw, offset, index)
        entries.append(Entry(index, term, entry_type, raw, members))
        if end >= stop:
            return entries
        offset = end


def _configuration(raw: bytes, offset: int, index: int) -> Configuration:
    try:
        return configuration.decode(raw[HEADER_SIZE:])
    except (ValueError, RecursionError) as error:
        raise RecordError(offset, f"entry {index} has no valid configuration: {error}") from error


def payload(entry: Entry) -> bytes:
    return entry.record[HEADER_SIZE:]


def time_ms(entry: Entry) -> int:
    """Return the leader's wall clock when it created the entry, in Unix milliseconds."""
    return int.from_bytes(entry.record[24:32], "little")
