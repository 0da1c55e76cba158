"""`in_running_node` flips one bit in a segment or in the snapshot of a running node."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process


def in_running_node(process: Process, random: Random) -> Path | None:
    """Return the file in which a bit has flipped, or None if the node is changing its files."""
    disk = process.disk
    files = process.host.files
    # A snapshot that was just verified is restored from the page cache, which does not rot.
    is_restoring = process.applied_index < disk.snapshot.last_included_index
    if is_restoring or process.node.snapshots.taking.locked():
        return None
    segment = random.choice(disk.segments())
    path = disk.path / "wal" / segment.file
    size = random.choice((segment.used_bytes, segment.used_bytes, segment.size_bytes))
    if disk.snapshot_file is not None and random.random() < 0.4:
        path = disk.snapshot_file.with_suffix(random.choice((".snap", ".snap", ".meta")))
        size = files.size(path)
    if files.seen[path].pending:
        return None
    offset = random.randrange(size)
    process.host.rotten = True
    files.flip(path, offset, random.randrange(8))
    process.world.count(f"bit flip in a running node's {path.suffix} file")
    process.world.say(f"a bit flips in {path} of {process.name} at byte {offset}")
    return path
