"""Small files that are replaced atomically: identity, known peers, snapshot metadata.

    raftd KIND VERSION CRC\n     in ASCII; CRC: 8 hex digits, crc32 of "KIND VERSION\n" and the body
    BODY\n                       one JSON object

A document is valid if and only if the first line has exactly this form, the CRC is right, and the
body is the object that this version describes. The first line has the same form in all later
versions, so that a newer document does not look corrupt. A document is written to `NAME.tmp`,
fsynced and renamed, and then the directory is fsynced. A crash therefore leaves either the complete
old document or the complete new one, and possibly `NAME.tmp`, which is ignored.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TypeVar
from zlib import crc32

import msgspec

from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch, DiskFull, has_no_room
from raftd.storage.files import Files, naming

VERSION = 5
"""The newest version that this raftd supports. Documents that use no newer feature have 1."""
MAX_BYTES = 4 << 20
T = TypeVar("T")


def write(files: Files, path: Path, kind: str, value: msgspec.Struct, version: int = 1) -> None:
    """Replace the document at `path`; durable on return. Raises DiskFull and keeps the old one."""
    temporary = path.with_name(path.name + ".tmp")
    remove_if_exists(files, temporary)
    try:
        handle = files.create(temporary)
        try:
            with naming(temporary):
                files.write_all(handle, encode(kind, msgspec.json.encode(value), version), 0)
                files.fsync(handle)
        finally:
            files.close(handle)
        files.rename(temporary, path)
    except OSError as error:
        if not has_no_room(error):
            raise
        remove_if_exists(files, temporary)
        raise DiskFull("write", path, error.errno or 0) from error
    files.fsync_dir(path.parent)


def read(files: Files, path: Path, kind: str, shape: type[T]) -> T | None:
    """Return the document at `path`, or None if there is none.

    It is safe to call during a `write`. Raises DirectoryDamaged, DirectoryMismatch.
    """
    size = files.size(path)
    if size is None:
        return None
    if size > MAX_BYTES:
        raise DirectoryDamaged(path, f"the file is too large ({size} bytes)")
    data = files.read_file(path, size + 1)
    if len(data) > size:  # A longer document has replaced it.
        data = files.read_file(path, MAX_BYTES)
    body = _body(path, kind, data)
    try:
        return msgspec.json.decode(body, type=shape)
    except msgspec.DecodeError as error:
        raise DirectoryDamaged(path, f"the file's content is not valid ({error})") from error


def encode(kind: str, body: bytes, version: int = 1) -> bytes:
    """Return the bytes of a document with this body."""
    body += b"\n"
    checksum = crc32(body, crc32(f"{kind} {version}\n".encode()))
    return f"raftd {kind} {version} {checksum:08x}\n".encode() + body


def _body(path: Path, kind: str, data: bytes) -> bytes:
    """Check the first line, the checksum and the version, and return the body."""
    first, _, body = data.partition(b"\n")
    words = first.split(b" ")
    version = 0
    if len(words) == 4 and words[2].isdigit() and len(words[2]) < 10:
        version = int(words[2])
    if not version or encode(kind, body[:-1], version) != data:
        raise DirectoryDamaged(path, "the file is corrupt (checksum mismatch)")
    if version > VERSION:
        raise DirectoryMismatch(
            path,
            f"format version {version} is newer than this raftd supports ({VERSION}); upgrade"
            " raftd",
        )
    return body


def remove_if_exists(files: Files, path: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        files.unlink(path)
