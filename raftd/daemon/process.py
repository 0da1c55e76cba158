"""Manages the node's process: its user, its memory, and its open files."""

from __future__ import annotations

import ctypes
import gc
import glob  # noqa: F401 - from Python 3.15 on, pathlib would load it late, perhaps after an upgrade
import logging
import os
import pwd

import msgspec
import trio

from raftd import open_files
from raftd.config import places
from raftd.config.config import Config
from raftd.memory_lock import lock_memory

log = logging.getLogger("raftd.daemon")

RESERVED_FILES = 1024
"""Open files for everything except the clients of the socket: peers, log, state machine."""
GC_THRESHOLDS = (10_000, 2, 500)
"""Python starts a full collection only if `collect_when_quiet` finds no opportunity for long."""
FULL_COLLECTION_AFTER = 3
"""The number of partial collections after which a full one is due."""
FEW_TASKS = 1000
_GC_CHECK_INTERVAL = 10.0
_M_ARENA_MAX = -8


class WrongUser(Exception):
    """Root must not run this node; the message says how to run it as its owner."""


def refuse_to_take_over(config: Config) -> None:
    """Raise WrongUser if root is about to run another user's node. Root would create files in the
    data directory, and that user could then no longer start the node."""
    try:
        owner = config.data_dir.stat().st_uid
    except OSError:
        return  # it does not exist yet, or opening it will report why it cannot be used
    if os.geteuid() != 0 or owner == 0:
        return
    try:
        name = pwd.getpwuid(owner).pw_name
    except KeyError:
        name = f"user {owner}"
    how = f"runuser -u {name} -- raftd run --config {config.source}"
    if config.source.is_relative_to(places.SYSTEM_CONFIGURATION):
        how = f"systemctl start raftd@{config.source.stem}"
    raise WrongUser(
        f"{config.data_dir} belongs to {name}, so root must not run this node; run it as {name}:"
        f" `{how}`"
    )


def settle_memory() -> None:
    """Reduce the cost of garbage collection.

    The collector can ignore all objects that exist now, because they are permanent. It can also run
    rarely, because calls and connections leave no reference cycles."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    # glibc would keep free memory for each thread, although only one of them runs Python at a time.
    ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


async def lock_memory_after(first_lease: trio.Event) -> None:
    """Lock the node's memory as soon as the renewal of a direct lease depends on the node.

    The store stays evictable, because SQLite maps only the index of its write-ahead log."""
    await first_lease.wait()
    if warning := await trio.to_thread.run_sync(lock_memory, abandon_on_cancel=True):
        log.warning("%s", warning)


async def collect_when_quiet() -> None:
    """Run full garbage collections while the node has few calls in progress.

    Python would start them in a burst of new calls, when they take longest. With 15,000 watches,
    one stops the event loop for more than half a second."""
    while True:
        await trio.sleep(_GC_CHECK_INTERVAL)
        is_due = gc.get_count()[2] >= FULL_COLLECTION_AFTER
        if is_due and trio.lowlevel.current_statistics().tasks_living < FEW_TASKS:
            gc.collect()


def fit_to_file_limit(config: Config) -> Config:
    """Lower the connection limits if the process cannot open enough files for them. The log must
    always be able to open a file."""
    remote = config.etcd.connections if config.etcd.listen else 0
    wanted = config.limits.connections + remote
    allowed = open_files.limit(wanted + RESERVED_FILES)
    connections = min(wanted, max(allowed - RESERVED_FILES, allowed // 2))
    if connections == wanted:
        return config
    log.warning(
        "limiting client connections to %d instead of %d; raise the open file limit to %d"
        " (ulimit -Hn)",
        connections,
        wanted,
        wanted + RESERVED_FILES + open_files.RESERVE,
    )
    if remote:
        etcd = msgspec.structs.replace(config.etcd, connections=remote * connections // wanted)
        config = msgspec.structs.replace(config, etcd=etcd)
        connections -= etcd.connections
    limits = msgspec.structs.replace(config.limits, connections=connections)
    return msgspec.structs.replace(config, limits=limits)
