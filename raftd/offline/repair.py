"""Repairs a corrupt data directory: `make_plan` chooses a repair, and `apply_plan` applies it.

A repair removes the first of the following that is sufficient:

1. A write at the end of the log that a crash interrupted. It was never acknowledged. The next start
   of the node would remove it too.
2. Log segments whose entries are all in the snapshot, or a snapshot whose entries are all in the
   log.
3. The log from the point of corruption onward. This can lose acknowledged entries (`Plan.lost`), so
   the user must confirm it. A member that votes without these entries could help to elect a leader
   that lacks them too. `node-id` therefore records that the node must not start again, and only
   `raftd recover` accepts the directory.

A repair never removes the node's ID, term or vote, because the node could then vote twice.
`make_plan` tries each repair on an `Overlay`, and returns it only if the directory can be loaded
afterwards. The removed data is saved in a separate directory.
"""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftd.offline.membership import require_key
from raftd.offline.overlay import Overlay
from raftd.offline.stopped import Stopped
from raftd.offline.survey import SegmentScan, Survey, survey
from raftd.storage import snapshots
from raftd.storage.errors import (
    DirectoryDamaged,
    DirectoryMismatch,
    StorageError,
    storage_errors,
)
from raftd.storage.files import naming
from raftd.storage.opening import DirectoryContents
from raftd.storage.segment import SECTOR

STATE = "state"
_CHUNK_BYTES = 1 << 20


class Irreparable(StorageError):
    """The directory is corrupt, and no repair can fix it."""

    def __init__(self, stopped: Stopped, fault: DirectoryDamaged) -> None:
        last_resort = "restore a backup with `raftd restore`"
        if stopped.last_applied():
            last_resort = f"save the keys in its state with `{salvage_command(stopped.path)}`"
        super().__init__(
            f"{stopped.path} cannot be repaired: {fault.file}: {fault.reason}. If the rest of the"
            " cluster has a quorum, replace this member. If not, run `raftd recover` on a member"
            f" whose data is intact. If there is no such member, {last_resort}."
        )


def salvage_command(directory: Path) -> str:
    """Return the command that saves the keys of a corrupt directory (salvage.py)."""
    return f"raftd recover {shlex.quote(str(directory))} --to ~/raftd.stale.db --stale"


class Cut(msgspec.Struct, frozen=True):
    """A repair step that overwrites a file with zeros from `offset` to its end."""

    path: Path
    offset: int
    why: str


class SetAside(msgspec.Struct, frozen=True):
    """A repair step that moves a file or directory into the set-aside directory."""

    path: Path
    why: str


class Plan(msgspec.Struct, frozen=True):
    """The steps of a repair and their effect on the log.

    `lost` is the first and last index of the removed entries that may have been acknowledged, or
    None if there are none. `last_index` is the end of the log after the repair.
    """

    node: str
    steps: tuple[Cut | SetAside, ...]
    lost: tuple[int, int] | None
    last_index: int

    @property
    def digest(self) -> str:
        """The hash with which the user confirms this plan."""
        return digest(self)


def digest(plan: msgspec.Struct) -> str:
    """Return the first 12 hexadecimal digits of the SHA-256 of a plan."""
    text = msgspec.json.encode(plan, enc_hook=str)
    return hashlib.sha256(text).hexdigest()[:12]


def make_plan(stopped: Stopped) -> Plan:
    """Find a repair without changing anything. For an intact directory, the plan has no steps.

    Raises Irreparable, DirectoryMismatch, StorageFailed.
    """
    try:
        loaded = stopped.load()
    except DirectoryDamaged as error:
        with storage_errors("read", stopped.path):
            found = survey(stopped.files, stopped.directory)
            for option in _candidates(stopped, found, error):
                if (plan := option.plan(stopped, found, error.last_index or 0)) is not None:
                    return plan
        raise Irreparable(stopped, error) from error
    require_key(stopped, loaded)
    return Plan(loaded.document.identity.name, _torn(loaded), None, loaded.last_index)


class _Candidate(msgspec.Struct):
    """A candidate repair. It removes all corrupt snapshots, the first `first` segments, the end of
    one segment (`cut`), and all segments from position `rest` onward."""

    first: int
    cut: Cut | None
    rest: int

    def plan(self, stopped: Stopped, found: Survey, missed: int) -> Plan | None:
        """Return the plan for this repair, or None if the directory could not be loaded afterwards,
        or if entries would be missing although no segment was truncated or removed at the end.

        `missed` is the last entry that is known to be missing, or 0.
        """
        steps: list[Cut | SetAside] = []
        for bad in found.snapshots:
            if bad.fault is not None:
                why = "the snapshot is corrupt, and the log contains all of its entries"
                for suffix in ("meta", "snap"):
                    path = stopped.directory.snapshots
                    path /= snapshots.file_name(bad.index, bad.term, suffix)
                    if stopped.files.size(path) is not None:
                        steps.append(SetAside(path, why))
        why = "the snapshot contains all of its entries"
        steps += [SetAside(each.path, why) for each in found.segments[: self.first]]
        why = "it follows the corrupt part of the log"
        steps += [SetAside(each.path, why) for each in found.segments[self.rest :]]
        if self.cut is not None:
            steps.append(self.cut)
        is_lossy = self.cut is not None or self.rest < len(found.segments)
        hidden = {step.path for step in steps if isinstance(step, SetAside)}
        cut = {self.cut.path: self.cut.offset} if self.cut is not None else {}
        try:
            loaded = stopped.load(Overlay(stopped.files, hidden, cut), any_end=is_lossy)
        except (DirectoryDamaged, DirectoryMismatch):
            return None
        last_known = max(_last_known(found), missed)
        if not is_lossy and loaded.last_index < last_known:
            return None
        lost = None
        if is_lossy:
            steps.append(
                SetAside(stopped.path / STATE, "it may reflect entries that are lost from the log")
            )
            lost = loaded.last_index + 1, max(last_known, loaded.last_index + 1)
        return Plan(loaded.document.identity.name, tuple(steps), lost, loaded.last_index)


def _candidates(stopped: Stopped, found: Survey, error: DirectoryDamaged) -> Iterator[_Candidate]:
    """Yield the candidate repairs, starting with those that lose no entries."""
    segments = found.segments
    if not segments:
        return
    count = len(segments)
    covered = max((each.index for each in found.snapshots if each.fault is None), default=0)
    firsts = [0]
    firsts += [
        number
        for number in range(1, count)
        if segments[number].header is not None and (segments[number].first_index <= covered + 1)
    ]
    for first in firsts:
        yield _Candidate(first, None, count)
    closed = found.document.closed if found.document is not None else None
    if closed is not None and not any(each.fault for each in segments):
        yield _Candidate(0, Cut(segments[-1].path, segments[-1].end, "the log ends here"), count)
    for first in firsts:
        number = _first_corrupt(segments, first, error)
        bad = segments[number]
        if bad.fault is None:
            yield _Candidate(first, Cut(bad.path, *_end(bad)), number + 1)
        if bad.header is not None and bad.end > SECTOR and bad.fault is not None:
            yield _Candidate(first, Cut(bad.path, bad.end, bad.fault.reason), number + 1)
        elif number > first:
            before = segments[number - 1]
            yield _Candidate(first, Cut(before.path, *_end(before)), number)


def _end(segment: SegmentScan) -> tuple[int, str]:
    """Return the offset at which the segment's entries end, before any seal, and a reason."""
    end = segment.last_frame if segment.sealed else segment.end
    return end, "the log ends here"


def _first_corrupt(segments: tuple[SegmentScan, ...], first: int, error: DirectoryDamaged) -> int:
    """Return the position of the first segment that is corrupt or out of sequence, or else of the
    last segment."""
    for number in range(first, len(segments)):
        segment = segments[number]
        if segment.fault is not None or error.file == segment.path:
            return number
        previous = segments[number - 1] if number > first else None
        if previous is None or previous.header is None or segment.header is None:
            continue
        if segment.header.sequence != previous.header.sequence + 1:
            return number
    return len(segments) - 1


def _last_known(found: Survey) -> int:
    """Return the highest log index that any file in the directory refers to."""
    closed = found.document.closed if found.document is not None else None
    indexes = [0 if closed is None else closed.last_index]
    indexes += [snapshot.index for snapshot in found.snapshots]
    for segment in found.segments:
        indexes.append(segment.last_index)
        if isinstance(segment.fault, DirectoryDamaged):
            indexes.append(segment.fault.last_index or 0)
    return max(indexes)


def _torn(loaded: DirectoryContents) -> tuple[Cut, ...]:
    """Return the step that removes a torn write at the end of the log, if there is one."""
    if not loaded.recovery.torn:
        return ()
    last = loaded.recovery.segments[-1]
    why = "a crash interrupted this write, so it was never acknowledged"
    return (Cut(last.path, last.used, why),)


def apply_plan(stopped: Stopped, plan: Plan, aside: Path) -> None:
    """Apply the plan, and save the removed data in the new directory `aside`.

    Copies of all bytes that will be overwritten are durable before anything changes. After a crash,
    the directory is either intact, or still corrupt and `make_plan` finds a new plan.

    Raises DiskFull, StorageFailed.
    """
    files = stopped.files
    with storage_errors("write", aside, raise_disk_full=True):
        files.mkdir(aside)
        for step in plan.steps:
            if isinstance(step, Cut):
                _copy(stopped, step, aside / f"{step.path.name}.from-byte-{step.offset}")
        files.fsync_dir(aside)
        files.fsync_dir(stopped.path)
    with storage_errors("write", stopped.path):
        document = stopped.directory.load(None)
        assert document is not None
        if plan.lost is not None:
            stopped.directory.store(
                msgspec.structs.replace(
                    document, closed=None, lost=plan.lost, format=max(2, document.format)
                )
            )
        for step in plan.steps:
            if isinstance(step, SetAside) and files.size(step.path) is not None:
                files.rename(step.path, aside / step.path.name)
                files.fsync_dir(step.path.parent)
        files.fsync_dir(aside)
        for step in plan.steps:
            if isinstance(step, Cut):
                _zero(stopped, step)


def _copy(stopped: Stopped, cut: Cut, to: Path) -> None:
    files = stopped.files
    source = files.open(cut.path)
    target = files.create(to)
    try:
        with naming(to):
            done = 0
            while chunk := files.read_all(source, _CHUNK_BYTES, cut.offset + done):
                files.write_all(target, chunk, done)
                done += len(chunk)
            files.fsync(target)
    finally:
        files.close(source)
        files.close(target)


def _zero(stopped: Stopped, cut: Cut) -> None:
    files = stopped.files
    size = files.size(cut.path) or 0
    handle = files.open(cut.path)
    try:
        with naming(cut.path):
            files.write_zeros(handle, max(0, size - cut.offset), cut.offset)
            files.fsync(handle)
    finally:
        files.close(handle)
