"""Downloads a snapshot from the daemon into a backup file (see raftd.storage.backup)."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from raftctl.output.progress import Bar
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import snapshot_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.snapshot_calls import Piece
from raftd.storage import backup
from raftd.storage.backup import Backup, InvalidBackup

_INCOMPLETE = "invalid response from the daemon: part of the snapshot is missing"


def target(name: str) -> Path | None:
    """Return the path for a new backup, or None for standard output. Raises Failure."""
    if name not in {"-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"}:
        path = Path(name)
        if os.path.exists(path):  # noqa: PTH110 - the write reports an inaccessible directory
            raise Failure(f"{path} already exists; choose another name, or - for standard output")
        return path
    if sys.stdout is None or sys.stdout.isatty():
        raise Failure("a backup is binary; redirect the output to a file or pipe", ExitCode.USAGE)
    if sys.stderr is None or os.path.sameopenfile(1, 2):
        raise Failure("messages would corrupt the backup; send stderr elsewhere", ExitCode.USAGE)
    return None


def fetch(
    connection: NodeConnection, path: Path | None, at: int | None, *, is_stale: bool = False
) -> Backup:
    """Save the latest snapshot, or the state after entry `at`, to a `target`. A failure leaves no
    file at `path`."""
    replies = connection.stream(snapshot_calls.fetch(at))
    about = _described(next(replies))
    if is_stale:
        about = about._replace(version=about.version + backup.STALE)
    try:
        pieces = _pieces(replies, Bar(about.size))
        if path is None:
            # Not through sys.stdout, whose broken pipe would make raftctl exit with status 0.
            with open(1, "wb", closefd=False) as output:
                backup.stream(output, about, pieces)
            return about
        writer = backup.Writer(path)
        try:
            for piece in pieces:
                writer.write(piece)
            writer.finish(about)
        finally:
            writer.abandon()
    except InvalidBackup as error:
        raise Failure(f"the snapshot download is incomplete: {error}; try again") from None
    except OSError as error:
        raise Failure(f"cannot write {path or 'the whole backup'}: {error.strerror}") from None
    return about


def _described(first: Piece) -> Backup:
    """Return the metadata for a backup of the snapshot that the first reply describes."""
    if first.snapshot is None:
        raise Failure(_INCOMPLETE)
    return Backup(**{name: getattr(first.snapshot, name) for name in Backup._fields})


def _pieces(replies: Iterator[Piece], bar: Bar) -> Iterator[bytes]:
    done = 0
    for reply in replies:
        if reply.data is None:
            raise Failure(_INCOMPLETE)
        yield reply.data
        done += len(reply.data)
        bar.show(done)


def summary(about: Backup, path: Path | None) -> str:
    place, size = path or "standard output", formats.size(about.size)
    return f"saved the state up to entry {about.last_included_index} to {place}, {size}"


def rows(about: Backup) -> list[tuple[str, Any]]:
    """Return the labels and values that describe a backup."""
    members = ", ".join(
        f"{name} at {url or 'no address'}" for name, url in sorted(about.members.items())
    )
    staleness = [("Stale", "it may lack acknowledged writes")] if about.is_marked_stale else []
    return [
        *staleness,
        ("Entries", f"up to {about.last_included_index} of term {about.last_included_term}"),
        ("Cluster", about.cluster_id),
        ("Members", members),
        ("Made", f"{formats.moment(about.time_ms)} by {about.node}, raftd {about.version}"),
        ("Size", formats.size(about.size)),
        ("SHA-256", about.sha256),
    ]
