"""Checks a snapshot, and restores the state machine from it: `check` and `restore`.

A state machine raises OSError and ValueError. These functions translate them into storage errors.
"""

from __future__ import annotations

from errno import EBUSY, EDQUOT, EIO, ENOSPC
from pathlib import Path

from raftd.open_files import OUT_OF_FILES, with_retries
from raftd.state_machine import features, formats
from raftd.state_machine.state_machine import StateMachine
from raftd.storage.disk import DirectoryDamaged, Disk, DiskFull, SnapshotRejected, StorageFailed

FULL = (ENOSPC, EDQUOT)
TRANSIENT_ERRORS = (*FULL, EBUSY, *OUT_OF_FILES)
"""The state machine's temporary errors, after which a retry may succeed."""


def check(machine: StateMachine, path: Path, index: int) -> None:
    """Verify that the file contains the state after entry `index`.

    Raises SnapshotRejected if it does not, and OSError if it cannot be read."""
    try:
        found = machine.verify(path)
    except ValueError as error:
        raise SnapshotRejected(str(error)) from error
    if found != index:
        raise SnapshotRejected(f"it contains the state up to entry {found}, not {index}")


def raise_format(disk: Disk, machine: StateMachine, path: Path) -> None:
    """Lock out older versions before the state gets the format of the snapshot at `path`. If that
    cannot be read now, it may be the newest. Raises DiskFull, StorageFailed."""
    found = machine.format_of(path)
    disk.raise_format(formats.at_level(features.SUPPORTED) if found is None else found)


def restore(machine: StateMachine, path: Path, index: int) -> None:
    """Replace the state with the node's own snapshot at `path`, which ends at `index`.

    Raises DiskFull, DirectoryDamaged, StorageFailed.
    """
    try:
        with_retries(machine.restore, path)
    except ValueError as error:
        raise DirectoryDamaged(path.parent, str(error)) from error
    except OSError as error:
        if error.errno in FULL:
            raise DiskFull("copy the snapshot", path, error.errno) from error
        raise StorageFailed("copy the snapshot", path, error.errno or EIO) from error
    if machine.last_applied < index:
        raise DirectoryDamaged(
            path, f"it contains the state only up to entry {machine.last_applied}"
        )
