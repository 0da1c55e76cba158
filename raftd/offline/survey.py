"""Examines each file of a stopped node's data directory, even if some are corrupt.

`raftd inspect` shows the result, and `make_plan` (repair.py) uses it to decide what can be kept.
`survey` reads each file independently and verifies every checksum, so one corrupt file does not
hide the others. It changes nothing. `Stopped.load` checks whether the files are consistent.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftd.offline.overlay import Overlay
from raftd.raft.log import Entry
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.storage import snapshots
from raftd.storage.directory import Directory, NodeDocument
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch, storage_errors
from raftd.storage.files import Files, naming
from raftd.storage.hard_state import HardStateFile
from raftd.storage.index import OFFSET_MASK
from raftd.storage.replay import Replay
from raftd.storage.scan import Scan
from raftd.storage.segment import SECTOR, Header, HeaderError, decode_header, parse_name
from raftd.wire import record

Fault = DirectoryDamaged | DirectoryMismatch


class SnapshotScan(msgspec.Struct, frozen=True):
    """A snapshot that has a .meta file. `metadata` is None if either file is corrupt."""

    index: int
    term: int
    metadata: SnapshotMetadata | None
    fault: Fault | None


class SegmentScan(msgspec.Struct, frozen=True):
    """One segment file of the log, read independently of the others.

    Its valid frames hold the entries `first_index` to `last_index`. If there are none, `last_index`
    is less than `first_index`. The last valid frame, which can be the seal, begins at byte
    `last_frame` and ends at byte `end`. It can be followed by `torn` bytes of a write that a crash
    interrupted. `fault` describes corruption after `end` or in the header.
    """

    path: Path
    header: Header | None
    first_index: int
    last_index: int
    last_term: int
    end: int
    last_frame: int
    sealed: bool
    torn: int
    size: int
    fault: Fault | None

    @property
    def state(self) -> str:
        if self.fault is not None:
            return "damaged"
        if self.torn:
            return "torn"
        return "sealed" if self.sealed else "open"


class Survey(msgspec.Struct, frozen=True):
    """The contents of all files. An unreadable part is None, and `faults` has the reason."""

    document: NodeDocument | None
    hard_state: HardState | None
    one_slot_only: bool
    """Whether one of the two copies of the term and vote is invalid."""
    snapshots: tuple[SnapshotScan, ...]
    segments: tuple[SegmentScan, ...]
    leftovers: tuple[Path, ...]
    """Temporary files that a crash left behind, or the spare segment."""
    faults: tuple[Fault, ...]


def survey(files: Files, directory: Directory) -> Survey:
    """Read every file independently. Raises StorageFailed on an operating system error."""
    faults: list[Fault] = []
    document = hard_state = None
    one_slot_only = False
    with storage_errors("read", directory.path):
        try:
            document = directory.load(None)
        except (DirectoryDamaged, DirectoryMismatch) as error:
            faults.append(error)
        try:
            directory.load_peers()
        except (DirectoryDamaged, DirectoryMismatch) as error:
            faults.append(error)
        try:
            file = HardStateFile(files, directory.hard_state)
            hard_state = file.value
            one_slot_only = file.had_invalid_slot
            file.close()
        except (DirectoryDamaged, DirectoryMismatch) as error:
            faults.append(error)
        scans = _snapshots(files, directory.snapshots, faults)
        segments = _segments(files, directory.wal, faults)
        leftovers = _leftovers(files, directory)
    return Survey(document, hard_state, one_slot_only, scans, segments, leftovers, tuple(faults))


def _leftovers(files: Files, directory: Directory) -> tuple[Path, ...]:
    """Return the temporary files in those parts of the directory that exist."""
    paths = []
    for place in (directory.path, directory.wal, directory.snapshots):
        if files.size(place) is not None:
            paths += [place / name for name in files.listdir(place) if ".tmp" in name]
    return tuple(paths)


def entries_in(files: Files, segment: SegmentScan) -> Iterator[Entry]:
    """Yield the entries in the valid frames of a segment, in the order in which they were written.
    Later entries can replace earlier ones."""
    if segment.header is None:
        return
    path = segment.path
    files = Overlay(files, (), {path: segment.end})
    with storage_errors("read", path):
        scan = Scan(files, files.open(path), path, segment.header, segment.size)
        try:
            for _, records, _, _ in scan.frames():
                yield from record.decode_all(records)
        finally:
            scan.release()


def _snapshots(files: Files, directory: Path, faults: list[Fault]) -> tuple[SnapshotScan, ...]:
    if files.size(directory) is None:
        faults.append(DirectoryDamaged(directory, "the snapshot directory is missing"))
        return ()
    found = []
    for index, term in snapshots.names_in(files, directory):
        metadata = fault = None
        try:
            metadata = snapshots.verified(files, directory, index, term)
        except (DirectoryDamaged, DirectoryMismatch) as error:
            fault = error
            faults.append(error)
        found.append(SnapshotScan(index, term, metadata, fault))
    return tuple(found)


def _segments(files: Files, directory: Path, faults: list[Fault]) -> tuple[SegmentScan, ...]:
    if files.size(directory) is None:
        faults.append(DirectoryDamaged(directory, "the log is missing"))
        return ()
    names = sorted(name for name in files.listdir(directory) if parse_name(name) is not None)
    found = [_segment(files, directory / name) for name in names]
    faults += [segment.fault for segment in found if segment.fault is not None]
    return tuple(found)


def _segment(files: Files, path: Path) -> SegmentScan:
    _, first = parse_name(path.name) or (0, 0)
    size = files.size(path) or 0
    fault: Fault | None = None
    try:
        header = decode_header(files.read_file(path, SECTOR))
        if header.name != path.name:
            fault = DirectoryDamaged(path, f"its header belongs to a file called {header.name}")
        elif size > header.size:
            fault = DirectoryDamaged(
                path, f"the file has {size} bytes, but its header says {header.size}"
            )
    except HeaderError as error:
        fault = (
            DirectoryMismatch(path, str(error))
            if error.newer
            else DirectoryDamaged(path, str(error), offset=0, first_index=first)
        )
    if fault is not None:
        return SegmentScan(path, None, first, first - 1, 0, 0, 0, False, 0, size, fault)
    scan = Scan(files, files.open(path), path, header, size)
    log = Replay()
    log.index.restart(header.first_index)
    try:
        with naming(path):
            log.replay(scan)
    except (DirectoryDamaged, DirectoryMismatch) as error:
        fault = error
    finally:
        scan.release()
    index = log.index
    while index.words and index.words[-1] & OFFSET_MASK >= scan.end:
        index.truncate_from(index.last_index)  # this entry is in the corrupt frame
    torn = scan.torn.end - scan.end if scan.torn is not None and fault is None else 0
    return SegmentScan(
        path,
        header,
        index.first_index,
        index.last_index,
        index.last_term,
        scan.end,
        scan.last,
        scan.seal is not None,
        torn,
        size,
        fault,
    )
