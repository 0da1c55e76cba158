"""Term and vote (Figure 2, persistent state), in two slots of one sector each in `hard-state`.

    offset  size  field        (little-endian, unsigned; slots at bytes 0 and 4096 of 8192)
    0       8     magic        "raftdhst"
    8       4     version      1
    12      8     sequence     grows by one with every save
    20      8     current_term
    28      1     length of voted_for in bytes, 255: no vote
    29      ...   voted_for    the member's name, then zeros up to byte 508
    508     4     crc32        of bytes 0 to 507

A slot is valid if and only if its checksum, magic, version and name are right. The state is that of
the valid slot with the higher sequence. If neither is valid, the file is corrupt. That never means
term 0, because without its vote this node could vote twice.

A save writes the slot that does not hold the newest durable state, and calls fdatasync. From then
on, the new state is in effect. The save then writes the same state to the other slot and syncs that
too. If a crash occurs before the first fdatasync completes, the slot being written is old, new or
torn, and the other slot holds the acknowledged state. After that, the roles are reversed. The
second copy protects against bit flips: once a save has returned, one corrupt slot cannot restore an
older state. The slots are 4096 bytes apart, so that no write touches the physical sector or the
4 KiB memory page of the slot that is in effect.

Every start writes and syncs both slots again. What a killed process wrote without syncing is still
in the page cache and looks durable, but is not.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path
from zlib import crc32

from raftd.raft.persistent import HardState
from raftd.storage import losses
from raftd.storage.damage import UNREADABLE
from raftd.storage.document import remove_if_exists
from raftd.storage.errors import (
    DirectoryDamaged,
    DirectoryMismatch,
    DiskFull,
    is_full,
)
from raftd.storage.files import Files, naming

SECTOR = 512
SLOT_OFFSETS = (0, 4096)
FILE_SIZE = 8192
_PAGE = 4096
MAGIC = b"raftdhst"
VERSION = 1
MAX_NAME = 255 - 1
_SLOT = struct.Struct("<8sIQQB")
_CRC_AT = SECTOR - 4
_NO_VOTE = 255


class HardStateFile:
    """The open `hard-state` file. `value` is the durable term and vote. Not thread-safe."""

    def __init__(self, files: Files, path: Path) -> None:
        """Read the file. Raises DirectoryDamaged, or DirectoryMismatch for a newer version."""
        self._files = files
        self._path = path
        if files.size(path) is None:
            raise DirectoryDamaged(path, "the file with the term and vote is missing")
        self._handle = files.open(path)
        try:
            with naming(path):
                slots = [self._read(offset) for offset in SLOT_OFFSETS]
        except BaseException:
            files.close(self._handle)
            raise
        valid = [slot for slot in slots if slot is not None]
        if not valid:
            files.close(self._handle)
            raise DirectoryDamaged(path, "both copies of the term and vote are corrupt")
        self._sequence, self.value = max(valid, key=lambda slot: slot[0])
        self.had_invalid_slot = len(valid) < 2

    @classmethod
    def create(cls, files: Files, path: Path) -> None:
        """Create a durable file with term 0 and no vote. The caller must fsync the directory."""
        remove_if_exists(files, path)
        handle = files.create(path)
        try:
            data = bytearray(FILE_SIZE)
            for offset in SLOT_OFFSETS:
                data[offset : offset + SECTOR] = encode(1, HardState())
            with naming(path):
                files.write_all(handle, data, 0)
                files.fsync(handle)
        finally:
            files.close(handle)

    def settle(self) -> None:
        """Write the state into both slots again, durably. Call this first after all checks.

        The state's own slot comes first: if that was never synced, the other one has the
        acknowledged state.
        """
        slot = encode(self._sequence, self.value)
        own = self._sequence % 2
        with naming(self._path):
            for number in (own, 1 - own):
                self._files.write_all(self._handle, slot, SLOT_OFFSETS[number])
                self._files.fdatasync(self._handle)

    def save(self, state: HardState) -> None:
        """Save `state`; durable on return. Raises DiskFull and keeps the old state."""
        old = self.value
        assert state.current_term >= old.current_term, "a term never decreases"
        assert (
            state.current_term > old.current_term
            or old.voted_for is None
            or state.voted_for == old.voted_for
        ), "one vote in a term, and it is never taken back"
        if state == old:
            return
        sequence = self._sequence + 1
        slot = encode(sequence, state)
        target = SLOT_OFFSETS[sequence % 2]
        with naming(self._path):
            try:
                self._files.write_all(self._handle, slot, target)
            except OSError as error:
                if not is_full(error):
                    raise
                raise DiskFull("write", self._path, error.errno or 0) from error
            self._files.fdatasync(self._handle)
            self._sequence, self.value = sequence, state
            self._copy(slot, SLOT_OFFSETS[1 - sequence % 2])

    def losses(self) -> Iterator[str]:
        """See raftd.storage.losses. One slot is enough for a start."""
        files, sizes = self._files, range(SECTOR, FILE_SIZE + 1)
        is_replaced = not files.is_at(self._handle, self._path)
        return losses.of_file(files, self._path, sizes, is_replaced=is_replaced)

    def corrupt_slots(self) -> list[int]:
        """Return the offsets of the slots that are corrupt on the disk. Any thread may call this,
        but the result is reliable only while no save is running. Raises OSError."""
        if not self._files.is_at(self._handle, self._path):
            return []  # `losses` reports this
        files = self._files.uncached()
        handle = files.open(self._path)
        try:
            return [offset for offset in SLOT_OFFSETS if _is_corrupt(files, handle, offset)]
        finally:
            files.close(handle)

    def repair(self) -> None:
        """Write the state into the corrupt slots, durably."""
        # The kernel would have to read the old page in order to change only a part of it.
        page = encode(self._sequence, self.value).ljust(_PAGE, b"\0")
        with naming(self._path):
            for offset in self.corrupt_slots():
                self._copy(page, offset)

    def close(self) -> None:
        self._files.close(self._handle)

    def _copy(self, slot: bytes, offset: int) -> None:
        """Write the second copy. It only guards against corruption, so a full disk is ignored."""
        try:
            self._files.write_all(self._handle, slot, offset)
        except OSError as error:
            if not is_full(error):
                raise
        self._files.fdatasync(self._handle)

    def _read(self, offset: int) -> tuple[int, HardState] | None:
        slot = self._files.read_all(self._handle, SECTOR, offset)
        if not _has_valid_checksum(slot):
            return None
        magic, version, sequence, term, length = _SLOT.unpack_from(slot)
        if magic != MAGIC:
            return None
        if version > VERSION:
            raise DirectoryMismatch(
                self._path,
                f"format version {version} is newer than this raftd supports ({VERSION})",
            )
        if length == _NO_VOTE:
            return sequence, HardState(term, None)
        try:
            name = slot[_SLOT.size : _SLOT.size + length].decode()
        except UnicodeDecodeError:
            return None
        return sequence, HardState(term, name)


def _has_valid_checksum(slot: bytes) -> bool:
    return len(slot) == SECTOR and crc32(slot[:_CRC_AT]) == int.from_bytes(slot[_CRC_AT:], "little")


def _is_corrupt(files: Files, handle: int, offset: int) -> bool:
    try:
        return not _has_valid_checksum(files.read_all(handle, SECTOR, offset))
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return True


def encode(sequence: int, state: HardState) -> bytes:
    """Return the bytes of one slot."""
    name = b"" if state.voted_for is None else state.voted_for.encode()
    assert len(name) <= MAX_NAME
    length = _NO_VOTE if state.voted_for is None else len(name)
    slot = _SLOT.pack(MAGIC, VERSION, sequence, state.current_term, length) + name
    slot = slot.ljust(_CRC_AT, b"\0")
    return slot + crc32(slot).to_bytes(4, "little")
