"""`EventFile`: the file `events` in the data directory, a ring of MAX_EVENTS slots of 512 bytes.

    offset  size  field     (little-endian, unsigned)
    0       4     checksum  crc32 of the owner's ids and the rest of the slot
    4       1     version   1
    5       8     number    of the event, from 0; it is in slot `number % MAX_EVENTS`
    13      2     length
    15      ...   event     msgpack, then zeros

Invalid slots are skipped, so corruption loses only their events, and a recovered or restored node
ignores those of the old cluster. The space is preallocated, so that a full disk can be recorded.
Nothing depends on the file, and it may be deleted.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from zlib import crc32

import msgspec

from raftd.reports import RecordedEvent

MAX_EVENTS = 1024
"""The number of events that a node keeps. An election produces three."""
VERSION = 1
SLOT_BYTES = 512
FILE_BYTES = MAX_EVENTS * SLOT_BYTES
_HEADER = struct.Struct("<BQH")
_ROOM = SLOT_BYTES - 4 - _HEADER.size

Numbered = tuple[int, RecordedEvent]


class EventFile:
    """Reads and writes the event file. All methods block, and may raise OSError."""

    def __init__(self, path: Path, owner: bytes) -> None:
        self.path = path
        self._seed = crc32(owner)

    def read(self) -> list[Numbered]:
        """Return the valid events, oldest first."""
        found = {}
        with suppress(FileNotFoundError), self.path.open("rb") as file:
            for _ in range(MAX_EVENTS):
                checksum, rest = file.read(4), file.read(SLOT_BYTES - 4)
                if checksum != self._checksum(rest):
                    continue
                with suppress(ValueError, struct.error):
                    version, number, length = _HEADER.unpack_from(rest)
                    if version == VERSION:
                        body = rest[_HEADER.size :][:length]
                        found[number] = msgspec.msgpack.decode(body, type=RecordedEvent)
        return sorted(found.items())

    def write(self, events: Iterable[Numbered]) -> None:
        """Write the events into their slots. They are durable when this returns."""
        handle = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_DSYNC, 0o600)
        try:
            if os.fstat(handle).st_size < FILE_BYTES:
                os.posix_fallocate(handle, 0, FILE_BYTES)
            for number, event in events:
                body = _fitted(event)
                rest = _HEADER.pack(VERSION, number, len(body)) + body.ljust(_ROOM, b"\0")
                os.pwrite(handle, self._checksum(rest) + rest, number % MAX_EVENTS * SLOT_BYTES)
        finally:
            os.close(handle)

    def _checksum(self, data: bytes) -> bytes:
        return crc32(data, self._seed).to_bytes(4, "little")


def _fitted(event: RecordedEvent) -> bytes:
    """Encode the event, shortened to fit a slot. Without `text` and `silent`, it always fits."""
    while len(body := msgspec.msgpack.encode(event)) > _ROOM and (event.text or event.silent):
        silent = event.silent if event.text else ()
        event = msgspec.structs.replace(event, text=event.text[:-10], silent=silent)
    return body[:_ROOM]
