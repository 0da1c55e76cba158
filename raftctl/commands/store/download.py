"""Downloads a snapshot from the daemon into a backup file (see raftd.storage.backup)."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import Any

from raftd.client.protocol import SNAPSHOTS
from raftd.ha.base import formats
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding
from raftd.ha.cluster.session import Session
from raftd.storage import backup
from raftd.storage.backup import Backup, InvalidBackup

_WIDTH = 30


def fetch(session: Session, path: Path, at: int | None) -> Backup:
    """Save the latest snapshot, or the state after entry `at`. A failure leaves no file behind."""
    parameters = {} if at is None else {"at": at}
    replies = session.stream(f"{SNAPSHOTS}.Fetch", parameters)
    try:
        about = Backup(**next(replies)["snapshot"])
        bar = Bar(about.size)
        writer = backup.Writer(path)
        try:
            for reply in replies:
                writer.write(encoding.from_wire(reply["data"]))
                bar.show(writer.size)
            writer.finish(about)
        finally:
            writer.abandon()
    except (KeyError, TypeError, StopIteration):
        raise Failure("invalid response from the daemon: part of the snapshot is missing") from None
    except InvalidBackup as error:
        raise Failure(f"the snapshot download is incomplete: {error}; try again") from None
    except OSError as error:
        raise Failure(f"cannot write {path}: {error.strerror}") from None
    return about


class Bar:
    """A progress bar on standard error, if that is a terminal. `whole` is the size in bytes."""

    def __init__(self, whole: int) -> None:
        self._whole = max(1, whole)
        self._begun = self._shown = time.monotonic()
        self._on = sys.stderr is not None and sys.stderr.isatty()

    def show(self, done: int) -> None:
        now = time.monotonic()
        ended = done >= self._whole
        if not self._on or (now - self._shown < 0.1 and not ended):
            return
        self._shown = now
        filled = "#" * min(_WIDTH, done * _WIDTH // self._whole)
        rate = done / max(now - self._begun, 0.001)
        left = formats.duration(int((self._whole - done) / max(rate, 1) * 1000))
        text = f"[{filled:{_WIDTH}}] {formats.size(done)}, {formats.size(int(rate))}/s, {left} left"
        print(f"\r{text:79}", end="\r\x1b[K" if ended else "", file=sys.stderr, flush=True)


def rows(about: Backup) -> list[tuple[str, Any]]:
    """Return the labels and values that describe a backup."""
    members = ", ".join(
        f"{name} at {url or 'no address'}" for name, url in sorted(about.members.items())
    )
    return [
        ("Entries", f"up to {about.last_included_index} of term {about.last_included_term}"),
        ("Cluster", about.cluster_id),
        ("Members", members),
        ("Made", f"{formats.moment(about.time_ms)} by {about.node}, raftd {about.version}"),
        ("Size", formats.size(about.size)),
        ("SHA-256", about.sha256),
    ]
