"""Reserves disk space while the node is stopped, so that it can start on a full disk.

SQLite deletes its write-ahead log and the log's index when the state is closed, and cannot open the
state without creating them again. After a crash, those files still have their space.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

_FILE = "state/reserve"
_BYTES = 256 << 10


def keep(data_dir: Path) -> None:
    """Reserve as much of the space as is available."""
    with suppress(OSError), (data_dir / _FILE).open("xb", buffering=0) as file:
        file.write(os.urandom(_BYTES))  # A compressing file system would not store zeros.


def release(data_dir: Path) -> None:
    with suppress(OSError):
        (data_dir / _FILE).unlink()
