"""Writes and reads backups. A backup is a file with a snapshot and a description of it.

    ...             the snapshot, byte for byte: a SQLite database, which sqlite3(1) opens
    BODY            one JSON object in ASCII: `Backup`'s fields, "sha256" and "size" of the above
    8 bytes         length of BODY, little-endian
    4 bytes         crc32 of BODY and the 8 bytes after it, little-endian
    12 bytes        "raftd-backup"

SQLite knows the database's size from its header, and ignores the rest. A file is a valid backup if
and only if it has all these parts and they agree. This module uses only the standard library,
because raftctl imports it, too.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple
from zlib import crc32

MAGIC = b"raftd-backup"
FORMAT = 1
STALE = "+stale"
"""Ends the `version` of a backup that may lack acknowledged writes. The mark is not a field,
because earlier releases reject unknown fields. They show the version."""
_END = 8 + 4 + len(MAGIC)
_MAX_BODY = 4 << 20
_PIECE = 1 << 20
_HEX = re.compile(r"[0-9a-f]+")
_COMPRESSORS = (  # the pattern of the first bytes, and the command that decompresses the file
    (rb"\x1f[\x8b\x9d]", "gzip -d"),
    (rb"BZh[1-9]", "bzip2 -d"),
    (rb"\xfd7zXZ\x00|\x5d\x00\x00", "xz -d"),
    (rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18", "zstd -d"),
    (rb"\x04\x22\x4d\x18|\x02\x21\x4c\x18", "lz4 -d"),
    (rb"LZIP", "lzip -d"),
    (rb"\x89LZO", "lzop -d"),
    (rb"PK\x03\x04", "unzip"),
    (rb"7z\xbc\xaf", "7z x"),
)


class InvalidBackup(ValueError):
    """The file is not a valid backup; the message says why."""


class Backup(NamedTuple):
    """The metadata of a backup, whose snapshot reflects all entries up to `last_included_index`.

    `members` maps the voters' names to their addresses. `cluster_id` is hexadecimal. raftd
    `version` created the backup on `node` at the Unix time `time_ms`.
    """

    cluster_id: str
    last_included_index: int
    last_included_term: int
    members: Mapping[str, str]
    node: str
    version: str
    time_ms: int
    size: int = 0
    sha256: str = ""

    @property
    def is_marked_stale(self) -> bool:
        """Whether the file records that it may lack acknowledged writes. Up to 0.7.0, a stale
        backup of a running node does not."""
        return self.version.endswith(STALE)


class Writer:
    """Writes a backup to a temporary file, and links it to the new `path` when it is complete."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._temporary = path.with_name(f".{path.name}.part")
        if path.exists():
            raise FileExistsError(errno.EEXIST, "the file already exists", str(path))
        self._temporary.unlink(missing_ok=True)
        self._file = _new(self._temporary)
        self._digest = hashlib.sha256()
        self.size = 0

    def write(self, data: bytes) -> None:
        self._file.write(data)
        self._digest.update(data)
        self.size += len(data)

    def finish(self, about: Backup) -> None:
        """Complete the backup and make it durable. Raises InvalidBackup if `about` does not match
        the bytes that were written."""
        _check_received(about, self.size, self._digest.hexdigest())
        self._file.write(trailer(about))
        self._file.flush()
        os.fsync(self._file.fileno())
        self._file.close()
        os.link(self._temporary, self._path)  # does not replace a file that was just created
        self._temporary.unlink()
        _sync_name(self._path)

    def abandon(self) -> None:
        """Remove an incomplete backup."""
        self._file.close()
        self._temporary.unlink(missing_ok=True)


def stream(file: BinaryIO, about: Backup, snapshot: Iterable[bytes]) -> None:
    """Write a backup to an open file or pipe. Only an intact snapshot gets the trailer that makes
    the backup valid. Raises InvalidBackup, OSError."""
    digest, size = hashlib.sha256(), 0
    for piece in snapshot:
        size += file.write(piece)
        digest.update(piece)
    _check_received(about, size, digest.hexdigest())
    file.write(trailer(about))
    file.flush()
    if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
        os.fsync(file.fileno())


def _check_received(about: Backup, size: int, sha256: str) -> None:
    if (about.size, about.sha256) != (size, sha256):
        raise InvalidBackup(
            f"received {size} bytes with SHA-256 {sha256}, but expected {about.size} with"
            f" {about.sha256}"
        )


def create(path: Path) -> BinaryIO:
    """Create a file for a snapshot and then `trailer`, for callers that cannot use `Writer`."""
    file = _new(path)
    try:
        _sync_name(path)
    except OSError:
        file.close()
        raise
    return file


def verify(path: Path, progress: Callable[[int], None] = lambda _: None) -> Backup:
    """Verify a whole backup, and return its metadata. `progress` gets the number of bytes checked.
    Raises InvalidBackup, OSError."""
    with path.open("rb") as file:
        about = read(file)
        done = 0
        for piece in pieces(file, about):
            done += len(piece)
            progress(done)
    return about


def pieces(file: BinaryIO, about: Backup) -> Iterator[bytes]:
    """Yield the snapshot in the backup `file` in chunks. `about` is the result of `read`.

    The checksum is compared after the last piece, so do not use any piece before the end. Raises
    InvalidBackup, OSError.
    """
    file.seek(0)
    digest = hashlib.sha256()
    missing = about.size
    while missing:
        piece = file.read(min(_PIECE, missing))
        if not piece:
            raise InvalidBackup(f"{file.name}: the file was truncated while it was being read")
        digest.update(piece)
        missing -= len(piece)
        yield piece
    if digest.hexdigest() != about.sha256:
        raise InvalidBackup(f"{file.name}: the backup is corrupt: SHA-256 checksum mismatch")


def read(file: BinaryIO) -> Backup:
    """Return a backup's metadata without reading its snapshot. Raises InvalidBackup, OSError."""
    path = Path(file.name)
    if not file.seekable():
        raise InvalidBackup(f"{path}: cannot read a backup from a pipe; save it to a file first")
    file.seek(0)
    start = file.read(8)
    for pattern, command in _COMPRESSORS:
        if re.match(pattern, start):
            raise InvalidBackup(f"{path}: the file is compressed; decompress it with `{command}`")
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - _END))
    end = file.read(_END)
    if not end.endswith(MAGIC) or len(end) < _END:
        raise InvalidBackup(f"{path}: not a complete backup from `raftctl snapshot save`")
    length, checksum = int.from_bytes(end[:8], "little"), int.from_bytes(end[8:12], "little")
    if length > min(_MAX_BODY, size - _END):
        raise InvalidBackup(f"{path}: the backup's metadata is corrupt")
    file.seek(size - _END - length)
    body = file.read(length)
    if crc32(body + end[:8]) != checksum:
        raise InvalidBackup(f"{path}: the backup's metadata is corrupt (checksum mismatch)")
    about = _decode(body, path)
    if about.size != size - _END - length:
        raise InvalidBackup(
            f"{path}: the backup is corrupt: its snapshot has {size - _END - length} bytes instead"
            f" of {about.size}"
        )
    return about


def _decode(body: bytes, path: Path) -> Backup:
    try:
        fields: dict[str, Any] = json.loads(body)
        number = fields.pop("format")
    except (ValueError, RecursionError, LookupError, AttributeError, TypeError):
        raise InvalidBackup(f"{path}: the backup's metadata is corrupt") from None
    if isinstance(number, int) and number > FORMAT:
        raise InvalidBackup(
            f"{path}: format version {number} is newer than this raftd supports ({FORMAT}); upgrade"
            " raftd"
        )
    try:
        about = Backup(**fields)
    except TypeError:
        raise InvalidBackup(f"{path}: the backup's metadata is corrupt") from None
    if number != FORMAT or not _has_valid_fields(about):
        raise InvalidBackup(f"{path}: the backup's metadata is corrupt")
    return about


def _has_valid_fields(about: Backup) -> bool:
    """Return whether the values from the JSON text have the types that `Backup` declares."""
    numbers = (about.last_included_index, about.last_included_term, about.time_ms, about.size)
    if not all(type(number) is int and number >= 0 for number in numbers):
        return False
    texts = (about.node, about.version, about.cluster_id, about.sha256)
    if not all(isinstance(text, str) for text in texts):
        return False
    if len(about.cluster_id) != 32 or not _HEX.fullmatch(about.cluster_id):
        return False
    return isinstance(about.members, dict) and all(
        isinstance(address, str) for address in about.members.values()
    )


def trailer(about: Backup) -> bytes:
    """Return the bytes that follow the snapshot in a backup."""
    body = json.dumps({"format": FORMAT, **about._asdict()}, separators=(",", ":")).encode()
    length = len(body).to_bytes(8, "little")
    return body + length + crc32(body + length).to_bytes(4, "little") + MAGIC


def _new(path: Path) -> BinaryIO:
    """Create a file that only its owner can read, because it will contain the whole store."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")


def _sync_name(path: Path) -> None:
    """Make the file's name durable."""
    directory = os.open(path.absolute().parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
