"""Reads the whole log at startup: `recover` checks all segments in order, and changes nothing.

`Recovery` lists what a crash left unfinished. `Recovery.repair` finishes it, after all other files
have been checked too. The rules of raftd.storage.segment apply, and so do the following, in which
the snapshot's last entry has index S and term T:

* The segments' sequences have no gap. Every segment except the last is sealed. If the last one is
  empty, the previous one may be unsealed too: the crash occurred between creating one and sealing
  the other.
* Replay starts at the last segment with the restart flag, or else at the first segment. Older
  segments are deleted. That is safe, because the flag is written only when the snapshot that
  replaces the old log is durable.
* The log must begin at S + 1 or earlier. A gap is corruption.
* If the log ends before S, or its entry S does not have the term T, a crash came after the snapshot
  became durable and before the log was restarted. Then the log restarts at S + 1 (Figure 13, rules
  6 and 7). Otherwise the entries after S stay.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch
from raftd.storage.files import Files, naming
from raftd.storage.replay import Replay
from raftd.storage.scan import Scan
from raftd.storage.segment import (
    SECTOR,
    Header,
    HeaderError,
    Segment,
    decode_header,
    parse_name,
)

_PIECE = 1 << 20


class Rewrite(msgspec.Struct, frozen=True):
    """Bytes that must be written and fdatasynced before the log can be used."""

    path: Path
    offset: int
    data: bytes


class Recovery:
    """The log as it was found, and what must be done before it is used.

    `torn` means that the last write was incomplete. `restart_at` is the index at which the log must
    restart because of the snapshot, or None.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.segments: list[Segment] = []
        self.log = Replay()
        self.notes: list[str] = []
        self.torn = False
        self.restart_at: int | None = None
        self.unlinks: list[Path] = []
        self.rewrites: list[Rewrite] = []

    def repair(self, files: Files) -> None:
        """Make the data just read durable, and finish what a crash interrupted. Idempotent."""
        files.fsync_dir(self.directory)
        for path in self.unlinks:
            files.unlink(path)
            files.fsync_dir(self.directory)
        for rewrite in self.rewrites:
            handle = files.open(rewrite.path)
            try:
                with naming(rewrite.path):
                    files.write_all(handle, rewrite.data, rewrite.offset)
                    files.fdatasync(handle)
            finally:
                files.close(handle)


def recover(
    files: Files, directory: Path, cluster_id: bytes, snapshot: SnapshotMetadata
) -> Recovery:
    """Read and check the whole log. Raises DirectoryDamaged, DirectoryMismatch."""
    recovery = Recovery(directory)
    if files.size(directory) is None:
        raise DirectoryDamaged(directory, "the log is missing")
    names = files.listdir(directory)
    recovery.unlinks = [directory / name for name in names if name.endswith(".tmp")]
    headers = _headers(files, directory, names, cluster_id)
    start = max(
        (number for number, (_, header) in enumerate(headers) if header and header.restart),
        default=0,
    )
    recovery.unlinks += [path for path, _ in headers[:start]]
    scans = _replay_all(files, recovery, headers[start:])
    _end_of_log(recovery, scans)
    _agree_with_snapshot(recovery, snapshot)
    return recovery


def _segments_in_order(names: list[str]) -> list[tuple[tuple[int, int], str]]:
    """Return the sequence number and first index of each segment, with its file name."""
    segments = []
    for name in names:
        position = parse_name(name)
        if position is not None:
            segments.append((position, name))
    return sorted(segments)


def _headers(
    files: Files, directory: Path, names: list[str], cluster_id: bytes
) -> list[tuple[Path, Header | None]]:
    """Return every segment's header, in order. For the newest segment it is None if invalid."""
    segments = _segments_in_order(names)
    if not segments:
        raise DirectoryDamaged(directory, "the log has no segment files")
    _, newest_name = segments[-1]
    headers: list[tuple[Path, Header | None]] = []
    previous: tuple[int, int] | None = None
    for (sequence, first), name in segments:
        path = directory / name
        if previous is not None and sequence != previous[0] + 1:
            reason = f"segment {previous[0] + 1} of the log is missing, or a segment is duplicated"
            last = first - 1 if first > previous[1] else None
            raise DirectoryDamaged(path, reason, first_index=previous[1], last_index=last)
        previous = sequence, first
        try:
            header = decode_header(files.read_file(path, SECTOR))
        except HeaderError as error:
            if error.newer:
                raise DirectoryMismatch(path, str(error)) from error
            if name != newest_name:
                raise DirectoryDamaged(path, str(error), offset=0, first_index=first) from error
            headers.append((path, None))
            continue
        if header.name != name:
            reason = f"its header belongs to a file called {header.name}"
            raise DirectoryDamaged(path, reason, offset=0, first_index=first)
        if header.cluster_id != cluster_id:
            raise DirectoryMismatch(path, "this segment belongs to another cluster")
        headers.append((path, header))
    return headers


def _replay_all(
    files: Files, recovery: Recovery, headers: list[tuple[Path, Header | None]]
) -> list[Scan]:
    """Replay the segments and check that each continues where the previous one ends.

    Returns the scans of the last two segments in use, without their bytes.
    """
    scans: list[Scan] = []
    for number, (path, header) in enumerate(headers):
        if header is None:
            _unreadable(files, path, scans[-1] if scans else None)
            break
        if number == 0:
            recovery.log.index.restart(header.first_index)
        if scans and scans[-1].seal is None:
            if number + 1 < len(headers) or not _is_empty(files, path):
                raise scans[-1].damage(
                    scans[-1].end, "the log continues in the next segment, but this one has no seal"
                )
            break
        scan = _scan(files, path, header)
        try:
            if scans and scans[-1].seal != header.first_index:
                reason = f"the previous segment expects this one to begin at index {scans[-1].seal}"
                raise scan.damage(0, reason, header.first_index)
            with naming(path):
                recovery.log.replay(scan)
        finally:
            scan.release()
        _check_end(files, scan, [later for later, _ in headers[number + 1 :]])
        _check_seal(scan, recovery.log.index.next_index)
        segment = Segment(path.parent, header, scan.end)
        segment.sealed = scan.seal is not None
        recovery.segments.append(segment)
        scans = [*scans[-1:], scan]
    for path, _ in headers[len(recovery.segments) :]:
        recovery.notes.append(f"removed {path.name}, an empty segment that a crash left behind")
        recovery.unlinks.append(path)
    return scans


def _check_end(files: Files, scan: Scan, later: list[Path]) -> None:
    """Check that only the last segment has a torn end, or a torn seal before an empty segment."""
    if not later or not (scan.torn or scan.missing):
        return
    if scan.missing or not scan.torn_seal or len(later) > 1 or not _is_empty(files, later[0]):
        raise scan.damage(scan.end, "a write is incomplete, but more segments follow")


def _check_seal(scan: Scan, next_index: int) -> None:
    if scan.seal is not None and scan.seal != next_index:
        reason = f"the seal has index {scan.seal}, but the log continues at {next_index}"
        raise scan.damage(scan.end, reason, next_index)


def _end_of_log(recovery: Recovery, scans: list[Scan]) -> None:
    """Plan how to remove a torn write, and what to write again.

    The last frame is written again unchanged. If the process died between its write and its
    fdatasync, or that fdatasync failed, the frame may be only in the page cache and still look
    durable, and a second fsync would not detect that. The same applies to the seal before an empty
    segment.
    """
    last = scans[-1]
    if last.seal is not None:
        raise last.damage(last.end, "the segment after this one is missing")
    if not last.last_bytes and len(scans) > 1:
        recovery.rewrites.append(Rewrite(scans[0].path, scans[0].last, scans[0].last_bytes))
    end = last.end
    if last.torn is not None:
        recovery.torn = True
        end = last.torn.end
        recovery.notes.append(
            f"removed an incomplete write of {end - last.end} bytes at {last.path}, byte"
            f" {last.end}; the log ends at index {recovery.log.index.last_index}"
        )
    if last.missing:
        end = last.header.size
        recovery.notes.append(
            f"{last.path} was {last.missing} bytes too short, which a crash cannot cause; entries"
            f" after {recovery.log.index.last_index} may be lost, so check the disk"
        )
    data = last.last_bytes.ljust(end - last.last, b"\0")
    recovery.rewrites.append(Rewrite(last.path, last.last, data))


def _agree_with_snapshot(recovery: Recovery, snapshot: SnapshotMetadata) -> None:
    index, end = recovery.log.index, snapshot.last_included_index
    path = recovery.segments[0].path
    if index.first_index > end + 1:
        raise DirectoryDamaged(
            path,
            f"the log begins at index {index.first_index}, but the newest snapshot ends at {end}",
            first_index=end + 1,
            last_index=index.first_index - 1,
        )
    if index.last_index < end or index.term(end) not in {None, snapshot.last_included_term}:
        recovery.restart_at = end + 1
        recovery.notes.append(
            f"the log ended at index {index.last_index} and did not contain the snapshot's last"
            f" entry; it now continues after the snapshot, at index {end + 1}"
        )
        return
    following = index.runs_from(end + 1)
    if following and following[0][1] < snapshot.last_included_term:
        raise DirectoryDamaged(
            path,
            f"term {following[0][1]} follows the snapshot's term {snapshot.last_included_term}",
            first_index=end + 1,
        )


def _unreadable(files: Files, path: Path, before: Scan | None) -> None:
    """Raise DirectoryDamaged unless a crash explains the newest segment's invalid header."""
    if before is None or before.seal is not None or not _is_empty(files, path):
        raise DirectoryDamaged(
            path,
            "the segment's header is not valid",
            offset=0,
            first_index=None if before is None else before.seal,
        )


def _is_empty(files: Files, path: Path) -> bool:
    """Return whether the file contains only zeros after the header."""
    size = files.size(path) or 0
    handle = files.open(path)
    try:
        with naming(path):
            return not any(
                files.read_all(handle, _PIECE, offset).strip(b"\0")
                for offset in range(SECTOR, size, _PIECE)
            )
    finally:
        files.close(handle)


def _scan(files: Files, path: Path, header: Header) -> Scan:
    size = files.size(path) or 0
    if size > header.size:
        reason = f"the file has {size} bytes, but its header says {header.size}"
        raise DirectoryDamaged(path, reason, offset=header.size)
    return Scan(files, files.open(path), path, header, size)
