"""A segment, which is one file of the log: its format, and how to write it. See also scan.py.

`wal/SEQUENCE-FIRST.seg` (8 and 16 digits). All integers are little-endian and unsigned.

    offset  size  header, one sector
    0       8     magic        "raftdwal"
    8       4     version      1
    12      4     flags        bit 0: restart
    16      16    cluster id
    32      8     sequence     one more than in the previous segment
    40      8     first index  the log's next index when this segment was started
    48      8     size         of this file in bytes
    56      8     salt         random
    64      ...   zeros
    508     4     crc32        of bytes 0 to 507

After the header come frames, without gaps, at multiples of 32 bytes. One save writes one frame:

    0       4     crc32        of bytes 4 to 31 of the frame header, started from the crc32 of salt
                               and the frame's own offset in the file (8 bytes)
    4       4     crc32        of everything after the frame header, including the end mark
    8       4     length       bytes of records
    12      4     count        number of records; 0 in the seal
    16      4     zero sectors whole sectors in the frame's range that contain only zeros
    20      8     first index  of its records, which are contiguous
    28      4     tag          first 4 bytes of the salt; the last of them is never zero
    32      ...   records      as raftd/wire/record.py encodes them
    ...           zeros up to the last byte before a multiple of 32, and there the end mark 0xA5

The seal ends a segment when the log continues in the next one. It is a frame header without
records: bytes 4 to 19 are zero, and the first index is the next segment's. After the last frame
there are only zeros. There is always room left for the seal. If a batch does not fit, all of it
goes into the next segment. A batch that is larger than a segment gets a larger segment (up to
MAX_SEGMENT).

A new file has a temporary name. It is filled with zeros to its full size, so that later writes take
no space and change no metadata. Then it is fsynced and renamed, and the directory is fsynced. Then
the previous segment is sealed, and only then is the first frame written. Because of this order, a
frame in a segment proves that the previous one was sealed, and a seal proves that there is a next
segment.

A record whose index is already in the log replaces that entry and all later ones. A segment with
the restart flag replaces all earlier segments: a snapshot from the leader has taken the place of
the log, which continues at this segment's first index.

A header is valid if and only if its checksum, magic and version are right, it agrees with the
file's name, and the file is not larger than it says. A frame is valid if and only if both checksums
and the tag are right, it lies inside the file, and its records are valid. The checksum covers salt
and offset, so bytes from another file or another position are never taken for a frame.

Crash behavior: the disk writes a 512-byte sector completely or not at all. Any sectors of a single
write may be missing. If the process is killed during a write, only the first part may be present.
Frame headers never cross a sector boundary. There are therefore two cases:
* A crash while a segment is created leaves a temporary file, which is removed. After the rename, it
  leaves an empty newest segment, while the previous one has no seal or a torn one. The empty
  segment is removed, unless it has the restart flag, in which case it takes effect.
* A crash while a frame is written leaves a torn write. That can only be the last frame of the last
  segment. It is accepted if and only if only zeros follow it, and one of these is true: the file
  ends inside the frame; its end mark is zero; it has more zero sectors than its header says; its
  header ends in zeros; or its header is zero up to the end of the sector, later sectors are not,
  and they contain no valid frame header. Everything else is corruption, even in the last frame,
  because a crash cannot cause it.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence
from pathlib import Path
from zlib import crc32

import msgspec

from raftd.storage.files import Files

SECTOR = 512
ALIGN = 32
FRAME_HEADER = 32
MAX_SEGMENT = 1 << 30
MIN_SEGMENT = 4096
MAGIC = b"raftdwal"
VERSION = 1
END_MARK = 0xA5
FRAME = struct.Struct("<IIIIIQ4s")
_FRAME_TAIL = struct.Struct("<IIIIQ4s")
_HEADER = struct.Struct("<8sII16sQQQ8s")
_CRC_AT = SECTOR - 4
_RESTART = 1
_ZERO_SECTOR = bytes(SECTOR)
_ENDS = tuple(bytes(ALIGN - 1 - over) + bytes([END_MARK]) for over in range(ALIGN))
"""The padding and end mark of a frame, indexed by the length of its records modulo ALIGN."""
_NAME = re.compile(r"([0-9]{8,})-([0-9]{16,})\.seg")


class HeaderError(ValueError):
    """The bytes are not a valid segment header. `newer` means that a later version wrote them."""

    def __init__(self, reason: str, *, newer: bool = False) -> None:
        super().__init__(reason)
        self.newer = newer


class Header(msgspec.Struct, frozen=True):
    """The header sector. `size` is that of the whole file, in bytes."""

    cluster_id: bytes
    sequence: int
    first_index: int
    size: int
    salt: bytes
    restart: bool = False

    @property
    def name(self) -> str:
        return f"{self.sequence:08d}-{self.first_index:016d}.seg"

    @property
    def tag(self) -> bytes:
        return self.salt[:4]

    @property
    def limit(self) -> int:
        """The offset at which frames must end, so that the seal still fits."""
        return self.size - FRAME_HEADER

    def encode(self) -> bytes:
        sector = _HEADER.pack(
            MAGIC,
            VERSION,
            _RESTART if self.restart else 0,
            self.cluster_id,
            self.sequence,
            self.first_index,
            self.size,
            self.salt,
        ).ljust(_CRC_AT, b"\0")
        return sector + crc32(sector).to_bytes(4, "little")


def decode_header(sector: bytes) -> Header:
    """Return the header in the first sector of a segment. Raises HeaderError."""
    if len(sector) < SECTOR:
        raise HeaderError(f"the file has {len(sector)} bytes, but its header needs {SECTOR}")
    if crc32(sector[:_CRC_AT]) != int.from_bytes(sector[_CRC_AT:SECTOR], "little"):
        raise HeaderError("the checksum of the segment's header is wrong")
    magic, version, flags, cluster, sequence, first, size, salt = _HEADER.unpack_from(sector)
    if magic != MAGIC:
        raise HeaderError("the file is not a log segment")
    if version != VERSION:
        reason = (
            f"format version {version} is newer than this raftd supports ({VERSION}); upgrade raftd"
        )
        raise HeaderError(reason, newer=True)
    if not MIN_SEGMENT <= size <= MAX_SEGMENT:
        raise HeaderError(f"the segment's header has an invalid size of {size} bytes")
    return Header(cluster, sequence, first, size, salt, bool(flags & _RESTART))


def parse_name(name: str) -> tuple[int, int] | None:
    """Return sequence and first index from a file's name, or None if it is not a segment's."""
    match = _NAME.fullmatch(name)
    return (int(match[1]), int(match[2])) if match else None


def new_salt(files: Files) -> bytes:
    """Return a random salt. No single flipped bit makes its fourth byte zero."""
    salt = bytearray(files.random(8))
    salt[3] |= 0x81
    return bytes(salt)


def frame_size(length: int) -> int:
    """Return the size of a frame with `length` bytes of records."""
    return -(-(FRAME_HEADER + length + 1) // ALIGN) * ALIGN


def seed(salt: bytes, offset: int) -> int:
    """Return the start value for the checksum of the frame header at `offset`."""
    return crc32(offset.to_bytes(8, "little"), crc32(salt))


def zero_sectors(frame: bytes | bytearray | memoryview, offset: int) -> int:
    """Count the file's whole sectors that are all zeros in a frame at `offset`."""
    first = -offset % SECTOR
    # Only a sector that begins with a zero must be checked.
    starts = bytes(frame[first : len(frame) - SECTOR + 1 : SECTOR]) if len(frame) >= SECTOR else b""
    count, number = 0, starts.find(0)
    while number >= 0:
        position = first + number * SECTOR
        count += frame[position : position + SECTOR] == _ZERO_SECTOR
        number = starts.find(0, number + 1)
    return count


def encode_frame(salt: bytes, offset: int, first_index: int, records: Sequence[bytes]) -> bytes:
    """Return the frame for these contiguous records, which must be written at `offset`."""
    body = b"".join(records)
    length = len(body)
    body += _ENDS[(length + FRAME_HEADER) % ALIGN]
    zeros = zero_sectors(body, offset + FRAME_HEADER)  # the frame header's sector is never zero
    return _frame_header(salt, offset, crc32(body), length, len(records), zeros, first_index) + body


def encode_seal(salt: bytes, offset: int, next_index: int) -> bytes:
    return _frame_header(salt, offset, 0, 0, 0, 0, next_index)


def _frame_header(
    salt: bytes, offset: int, body_crc: int, length: int, count: int, zeros: int, first: int
) -> bytes:
    rest = _FRAME_TAIL.pack(body_crc, length, count, zeros, first, salt[:4])
    return crc32(rest, seed(salt, offset)).to_bytes(4, "little") + rest


class Segment:
    """A segment in use. `used` is the offset after its last frame or seal."""

    __slots__ = ("header", "is_replaced", "limit", "path", "sealed", "used")

    def __init__(self, directory: Path, header: Header, used: int = SECTOR) -> None:
        self.header = header
        self.limit = header.limit
        self.path = directory / header.name
        self.used = used
        self.sealed = False
        self.is_replaced = False
        """Whether `path` no longer led to this segment when it was sealed."""

    def has_room(self, length: int) -> bool:
        """Return whether a frame with `length` bytes of records fits."""
        return not self.sealed and self.used + frame_size(length) <= self.limit


def make(files: Files, path: Path, size: int, header: Header | None) -> None:
    """Create and fsync a zero-filled file of `size` bytes that begins with `header`, if given."""
    handle = files.create(path)
    try:
        files.write_zeros(handle, size, 0)
        if header is not None:
            files.write_all(handle, header.encode(), 0)
        files.fsync(handle)
    finally:
        files.close(handle)
