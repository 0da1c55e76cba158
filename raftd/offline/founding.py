"""Computes the first index and the ID of a recovered or restored cluster, and writes backups."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import BinaryIO

from raftd.config import say
from raftd.config.config import Config
from raftd.exit_status import ExitStatus
from raftd.node.peers.old_voters import OldVoters
from raftd.state_machine.kv.leases import INDEXES_PER_MS
from raftd.storage import backup, cluster_id
from raftd.storage.backup import Backup
from raftd.storage.files import Files, naming

MIN_GAP = 10**9
"""A new cluster skips at least this many indexes after the last known one."""
MAX_FIRST_INDEX = 2**46
"""The clock reaches this index in the year 2192. The key-value tables support indexes up to 2^47,
and some JSON parsers support numbers up to 2^53."""
_CHUNK_BYTES = 1 << 20


def first_index(last_index: int, time_ns: int, saved_ms: int = 0) -> int:
    """Return the first log index of a new cluster that is created from data up to `last_index`.

    The old cluster may have had later entries, which are lost. Clients still know their indexes, as
    key revisions and fencing tokens. If the new cluster reused them, it would accept an old token.
    It therefore begins far above them, at `time_ns` in units of 0.1 ms: no cluster sustains 10,000
    entries per second over its whole lifetime. If the clock is behind, as it is for a day after a
    restore, the gap is MIN_GAP plus the milliseconds since `saved_ms`, the time of the backup. If
    the clock is centuries ahead, exit with an error.
    """
    age_ms = max(0, time_ns // 1_000_000 - saved_ms) if saved_ms else 0
    found = max(time_ns // 100_000, last_index + MIN_GAP + age_ms)
    if found > MAX_FIRST_INDEX:
        say.fail(
            "the clock of this host is wrong: set it with timedatectl, and run this command again",
            ExitStatus.TRY_AGAIN,
        )
    return found


def date_ms(info: Backup, first_index: int) -> int | None:
    """Return when the first host chose `first_index`, if that index was ahead of its clock.
    raftd 0.5.0 and earlier add nothing to MIN_GAP, so their index has no date."""
    found = info.time_ms + first_index - info.last_included_index - MIN_GAP
    return found if 0 < info.time_ms < found < first_index // INDEXES_PER_MS else None


def new_cluster_id(
    config: Config, info: Backup, voters: OldVoters, first_index: int, *, has_lasting_leases: bool
) -> bytes:
    """Return the ID of a cluster that is restored from a backup. Every host computes the same ID if
    the backup, members, label and first index are the same."""
    members = sorted(f"{name}={url}" for name, url in config.members.items())
    if date_ms(info, first_index):
        members.append("dated")  # Earlier releases store another date, so they would diverge.
    if voters.can_form_majority():
        members.append("old-voters")  # 0.7.0 does not record them, so it would diverge.
    if has_lasting_leases:
        members.append("leases")  # 0.7.0 deletes them, so it would diverge.
    return cluster_id.restored((config.cluster, info.sha256, *members), first_index)


def write_backup(files: Files, snapshot: Path, file: BinaryIO, info: Backup) -> None:
    """Write a backup of the `snapshot` in `files` to `file`, and sync it. The size and checksum in
    `info` are filled in here."""
    digest = hashlib.sha256()
    size = 0
    handle = files.open(snapshot)
    try:
        with naming(snapshot):
            while chunk := files.read_all(handle, _CHUNK_BYTES, size):
                file.write(chunk)
                digest.update(chunk)
                size += len(chunk)
    finally:
        files.close(handle)
    file.write(backup.trailer(info._replace(size=size, sha256=digest.hexdigest())))
    file.flush()
    os.fsync(file.fileno())
