"""The write-ahead log: an append-only sequence of segment files, with an index in memory.

`append` makes entries durable with one write and one fdatasync. `read` may run in other threads at
the same time, and returns only durable entries. `compact` deletes the oldest segments. See
raftd.storage.segment for the format, and raftd.storage.recovery for what happens at a start.

DiskFull means that nothing has changed. After any other OSError, the disk's content is unknown, and
the caller must stop using it.
"""

from __future__ import annotations

import threading
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate
from pathlib import Path
from typing import NoReturn

from raftd.raft.log import Entry
from raftd.reports import SegmentInfo
from raftd.storage import losses
from raftd.storage import segment as form
from raftd.storage.errors import DiskFull, NotInLog, is_full
from raftd.storage.files import Files, PartialWrite, naming
from raftd.storage.index import OFFSET_BITS, OFFSET_MASK
from raftd.storage.reader import SegmentReader
from raftd.storage.recovery import Recovery
from raftd.storage.segment import FRAME_HEADER, SECTOR, Header, Segment
from raftd.storage.supply import SegmentSupply
from raftd.wire import record


class Wal:
    """The open log. Only one thread at a time may append, restart or close it. All other methods
    are thread-safe."""

    def __init__(self, files: Files, recovery: Recovery, segment_bytes: int) -> None:
        """Open the log that `recovery` found. Call `recovery.repair` before writing to it."""
        self._files = files
        self._directory = recovery.directory
        self._segment_bytes = segment_bytes
        self._segments = recovery.segments
        self._index = recovery.log.index
        self._lock = threading.Lock()  # for _segments and _index; never held during I/O
        self._deleting = threading.Lock()  # segments are deleted in order, by one thread
        self._supply = SegmentSupply(files, recovery.directory, segment_bytes)
        self._handle = files.open(self._active.path)
        self._unfinished = 0
        """How many bytes after the last frame remain from a write that ran out of space."""

    @classmethod
    def create(
        cls,
        files: Files,
        directory: Path,
        cluster_id: bytes,
        segment_bytes: int,
        first_index: int = 1,
    ) -> None:
        """Create the first segment of a new node in an empty directory. It is durable on return."""
        header = Header(cluster_id, 1, first_index, segment_bytes, form.new_salt(files))
        temporary = directory / "new.tmp"
        form.make(files, temporary, segment_bytes, header)
        files.rename(temporary, directory / header.name)
        files.fsync_dir(directory)

    @property
    def first_index(self) -> int:
        return self._index.first_index

    @property
    def last_index(self) -> int:
        """The last entry's index, or `first_index` - 1 if the log is empty."""
        return self._index.last_index

    @property
    def used_bytes(self) -> int:
        with self._lock:
            return sum(segment.used for segment in self._segments)

    @property
    def size_bytes(self) -> int:
        """The size of all segment files, including the spare segment."""
        with self._lock:
            sizes = sum(segment.header.size for segment in self._segments)
        return sizes + self._supply.spare_bytes

    @property
    def is_short(self) -> bool:
        """Whether the disk is nearly full, and older segments could be deleted."""
        return (self._supply.is_short or self._supply.conserves) and len(self._segments) > 1

    @property
    def supply(self) -> SegmentSupply:
        return self._supply

    @property
    def spare_wanted(self) -> bool:
        """Whether the active segment is half full and there is no spare one."""
        active = self._segments[-1]
        return active.used * 2 >= active.header.size and not self._supply.spare_bytes

    def term(self, index: int) -> int | None:
        with self._lock:
            return self._index.term(index)

    def term_runs(self, index: int) -> tuple[tuple[int, int], ...]:
        """Return (first index, term) of each run of equal terms from `index` on."""
        with self._lock:
            return tuple(self._index.runs_from(index))

    def segments(self) -> list[SegmentInfo]:
        with self._lock:
            return [self._describe(segment) for segment in self._segments]

    def segments_in_use(self) -> list[Segment]:
        """Return the segments, oldest first. A segment leaves the list before it is deleted."""
        with self._lock:
            return self._segments[:]

    def written_bytes(self, segment: Segment) -> int:
        """Return the offset from which `segment` has only zeros. No append may be running."""
        if segment is self._active:
            return segment.used + self._unfinished
        return segment.used

    def losses(self) -> Iterator[str]:
        """See raftd.storage.losses. A segment leaves the list before its file is deleted, and is
        sealed before its handle is closed, so each result is confirmed afterwards."""
        for each in self._segments[:]:
            is_replaced, size = each.is_replaced, each.header.size
            with suppress(OSError):
                if not (each.sealed or self._files.is_at(self._handle, each.path)):
                    is_replaced = not each.sealed
            sizes = range(size, size + 1)
            for loss in losses.of_file(self._files, each.path, sizes, is_replaced=is_replaced):
                if each in self._segments[:]:
                    yield loss

    def append(self, entries: Sequence[Entry]) -> None:
        """Make contiguous entries durable. They replace all entries from their first index on."""
        index, first = self._index, entries[0].index
        next_index = index.next_index
        assert index.first_index <= first <= next_index, "a log has no gaps"
        assert entries[-1].index == first + len(entries) - 1
        records = [entry.record for entry in entries]
        sizes = list(map(len, records))
        length = sum(sizes)
        if self._unfinished:
            self._erase_unfinished()
        active = self._segments[-1]
        if not active.has_room(length):
            active = self._roll(length)
        position, header = active.used, active.header
        frame = form.encode_frame(header.salt, position, first, records)
        try:
            self._files.write_all(self._handle, frame, position)
            self._files.fdatasync(self._handle)
        except OSError as error:
            with naming(active.path):
                self._undo_write(error)
        sizes[-1:] = ()
        word = (header.sequence << OFFSET_BITS) + position + FRAME_HEADER
        with self._lock:
            if first < next_index:
                index.truncate_from(first)
            index.extend(entries, accumulate(sizes, initial=word))
            active.used = position + len(frame)

    def read(self, first: int, last: int, max_bytes: int) -> list[Entry]:
        """Return entries from `first` to at most `last`: at most `max_bytes`, but at least one.

        Raises NotInLog if there is none at `first`, and DirectoryDamaged if the file has changed.
        """
        with self._lock:
            if not self._index.first_index <= first <= self._index.last_index:
                raise NotInLog(first, self._index.first_index, self._index.last_index)
            count = min(last + 1 - first, max_bytes // record.HEADER_SIZE)
            start = first - self._index.first_index
            words = self._index.words[start : start + max(1, count)]
        entries: list[Entry] = []
        position = 0
        while position < len(words):
            sequence = words[position] >> OFFSET_BITS
            stop = bisect_left(words, (sequence + 1) << OFFSET_BITS, position)
            reader = self._reader(sequence, first + position)
            try:
                least = 0 if entries else 1
                block = reader.read(first + position, words[position:stop], max_bytes, least)
            finally:
                reader.close()
            entries += block
            max_bytes -= sum(len(entry.record) for entry in block)
            if len(block) < stop - position:
                break
            position = stop
        return entries

    def tail(self, lowest: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return the newest entries, but none before `lowest`, together at most `max_bytes`."""
        blocks: list[list[Entry]] = []
        first = self._index.next_index
        lowest = max(lowest, self._index.first_index)
        while (start := self._start_within(lowest, first, max_bytes)) < first:
            block = self.read(start, first - 1, max_bytes)
            assert len(block) == first - start
            max_bytes -= sum(len(entry.record) for entry in block)
            blocks.append(block)
            first = start
        return tuple(entry for block in reversed(blocks) for entry in block)

    def compact(self, index: int) -> None:
        """Delete the oldest segments as long as they have no live entry after `index`."""
        with self._deleting:
            while self._delete_oldest(index):
                pass

    def retire(self, files: Collection[Path]) -> int:
        """Stop appending to the segments at `files`, so that `compact` can delete them.

        Returns the index up to which the log must be compacted for that, or 0 if they are gone.
        Raises DiskFull."""
        if self._active.path in files:
            self.settle()
            self._roll(0)
        with self._lock:
            for segment in reversed(self._segments):
                if segment.path in files:
                    _, last = self._index.live(segment.header.sequence)
                    return last
        return 0

    def prepare_restart(self, first_index: int) -> tuple[Path, Header]:
        """Create the first segment of an empty log that continues at `first_index`.

        Raises DiskFull.
        """
        header = self._next_header(first_index, self._segment_bytes, restart=True)
        return self._supply.take(header, 0)

    def finish_restart(self, prepared: tuple[Path, Header]) -> None:
        """Replace the log by an empty one, because a durable snapshot has taken its place.

        This takes effect as soon as the new segment's name is durable: see raftd.storage.recovery.
        """
        with self._deleting:
            segment = self._begin(*prepared)
            with self._lock:
                old = self._segments
                self._segments = [segment]
                self._index.restart(segment.header.first_index)
            for dead in old:
                self._unlink(dead)

    def cancel_restart(self, prepared: tuple[Path, Header]) -> None:
        self._files.unlink(prepared[0])

    def prepare_spare(self) -> None:
        """Preallocate the next segment, so that no save has to wait for it. Raises DiskFull."""
        self._supply.prepare_spare()

    def settle(self) -> None:
        """Erase an incomplete frame before the log is marked as closed. Raises DiskFull."""
        if self._unfinished:
            self._erase_unfinished()

    def close(self) -> None:
        self._files.close(self._handle)

    @property
    def _active(self) -> Segment:
        return self._segments[-1]

    def _undo_write(self, error: OSError) -> NoReturn:
        """If a write failed because the disk is full, erase its part and raise DiskFull."""
        if not isinstance(error, PartialWrite) or not is_full(error):
            raise error
        self._unfinished = error.written
        self._erase_unfinished()
        raise DiskFull("write", self._active.path, error.errno or 0) from error

    def _erase_unfinished(self) -> None:
        """Write zeros over an incomplete frame. On some file systems this takes space, too: then it
        raises DiskFull, and the next append tries again.

        The frame header is erased last, and its last byte before the rest of it. This order ensures
        that a crash leaves data that recovery accepts as a torn write.
        """
        start, end = self._active.used, self._active.used + self._unfinished
        mark, body = start + FRAME_HEADER - 1, start + FRAME_HEADER
        try:
            for first, last in ((body, end), (mark, min(body, end)), (start, min(mark, end))):
                if first < last:
                    self._files.write_zeros(self._handle, last - first, first)
        except PartialWrite as error:
            if not is_full(error):
                raise
            raise DiskFull("write", self._active.path, error.errno or 0) from error
        self._files.fdatasync(self._handle)
        self._unfinished = 0

    def _roll(self, length: int) -> Segment:
        """Start the next segment, large enough for a frame with `length` bytes of records."""
        least = SECTOR + form.frame_size(length) + FRAME_HEADER
        size = max(self._segment_bytes, -(-least // SECTOR) * SECTOR)
        assert size <= form.MAX_SEGMENT, "a save is larger than a segment can be"
        header = self._next_header(self._index.next_index, size, restart=False)
        segment = self._begin(*self._supply.take(header, least))
        with self._lock:
            self._segments.append(segment)
        return segment

    def _next_header(self, first_index: int, size: int, *, restart: bool) -> Header:
        before = self._active.header
        salt = form.new_salt(self._files)
        return Header(before.cluster_id, before.sequence + 1, first_index, size, salt, restart)

    def _begin(self, temporary: Path, header: Header) -> Segment:
        """Give the new segment its name, and seal the active one before anything is appended."""
        segment = Segment(self._directory, header)
        self._files.rename(temporary, segment.path)
        self._files.fsync_dir(self._directory)
        active = self._active
        if not active.sealed:
            active.is_replaced = not self._files.is_at(self._handle, active.path)
            seal = form.encode_seal(active.header.salt, active.used, self._index.next_index)
            self._files.write_all(self._handle, seal, active.used)
            self._files.fdatasync(self._handle)
            active.sealed = True
            active.used += len(seal)
        handle = self._files.open(segment.path)
        self._files.close(self._handle)
        self._handle = handle
        return segment

    def _delete_oldest(self, index: int) -> bool:
        with self._lock:
            oldest = self._segments[0]
            first, last = self._index.live(oldest.header.sequence)
            if len(self._segments) < 2 or (first <= last and last > index):
                return False
            del self._segments[0]
            if first <= last:
                self._index.drop_until(last)
        self._unlink(oldest)
        return True

    def _unlink(self, segment: Segment) -> None:
        """Delete a segment durably before the next one, so that a crash cannot leave a gap."""
        with suppress(FileNotFoundError):  # somebody else has deleted it
            self._files.unlink(segment.path)
            self._files.fsync_dir(self._directory)

    def _reader(self, sequence: int, index: int) -> SegmentReader:
        """Open a segment. After that it can be read even if it is deleted."""
        with self._lock:
            position = sequence - self._segments[0].header.sequence
            if position < 0:
                raise NotInLog(index, self._index.first_index, self._index.last_index)
            segment = self._segments[position]
        try:
            return SegmentReader(self._files, segment.path, segment.used)
        except FileNotFoundError:
            with self._lock:
                if sequence >= self._segments[0].header.sequence:
                    raise
                raise NotInLog(index, self._index.first_index, self._index.last_index) from None

    def _start_within(self, lowest: int, next_index: int, max_bytes: int) -> int:
        """Return the first index from which the entries before `next_index` certainly fit into
        `max_bytes`. All of them are in one segment.

        This uses the distance of their offsets, which is at least the size of the records.
        """
        base, words = self._index.first_index, self._index.words
        if next_index <= lowest:
            return next_index
        sequence = words[next_index - 1 - base] >> OFFSET_BITS
        segment = self._segments[sequence - self._segments[0].header.sequence]
        end = segment.used
        if next_index <= self._index.last_index:
            following = words[next_index - base]
            if following >> OFFSET_BITS == sequence:
                end = following & OFFSET_MASK
        threshold = (sequence << OFFSET_BITS) + max(0, end - max_bytes)
        return base + bisect_left(words, threshold, lowest - base, next_index - base)

    def _describe(self, segment: Segment) -> SegmentInfo:
        first, last = self._index.live(segment.header.sequence)
        if first > last:
            return SegmentInfo(
                segment.path.name, None, None, None, None, segment.used, segment.header.size
            )
        return SegmentInfo(
            segment.path.name,
            first,
            last,
            self._index.term(first),
            self._index.term(last),
            segment.used,
            segment.header.size,
        )
