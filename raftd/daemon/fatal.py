"""Maps a fatal error to one log line for the operator and an exit status for systemd."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from errno import EIO
from pathlib import Path

from raftd.config.config import ConfigError
from raftd.config.credentials import CredentialsError
from raftd.daemon.process import WrongUser
from raftd.exit_status import ExitStatus
from raftd.journal import events
from raftd.node.peers.clones import IsClone
from raftd.open_files import OUT_OF_FILES
from raftd.state_machine.errors import StateError
from raftd.state_machine.features import NotSupported
from raftd.state_machine.state_hash import Diverged
from raftd.state_machine.state_machine import StateLost
from raftd.storage.disk import DirectoryDamaged, DiskFull, StorageFailed
from raftd.storage.errors import EXIT_STATUSES, FULL
from raftd.transport.transport import AddressInUse, CannotListen
from raftd.varlink.server import SocketError, SocketInUse

log = logging.getLogger("raftd.daemon")

_STATUSES: dict[type[BaseException], ExitStatus] = EXIT_STATUSES | {
    NotSupported: ExitStatus.DAMAGED,
    IsClone: ExitStatus.DAMAGED,
    Diverged: ExitStatus.DAMAGED,
    AddressInUse: ExitStatus.TRY_AGAIN,
    CannotListen: ExitStatus.TRY_AGAIN,
    SocketError: ExitStatus.TRY_AGAIN,
    SocketInUse: ExitStatus.TRY_AGAIN,
    StateLost: ExitStatus.TRY_AGAIN,
    ConfigError: ExitStatus.CONFIGURATION,
    CredentialsError: ExitStatus.CONFIGURATION,
    WrongUser: ExitStatus.USAGE,
}
_EVENTS = {DirectoryDamaged: "damage-found", StorageFailed: "disk-failed"}


def cause_of(error: Exception) -> BaseException:
    """Return the first nested error that has its own exit status, or else `error` itself."""
    causes = map(_of_storage, _leaves(error))
    return next((each for each in causes if type(each) in _STATUSES), error)


def explain(cause: BaseException) -> ExitStatus:
    """Log in one line why the daemon exits, and return its exit status."""
    status = _STATUSES.get(type(cause))
    if status is None:
        log.critical("unexpected failure", exc_info=cause)
        return ExitStatus.FAILED
    log.critical("%s", cause, extra=events.fields(_EVENTS.get(type(cause), "")))
    if isinstance(cause, StorageFailed) and cause.errno in OUT_OF_FILES:
        return ExitStatus.TRY_AGAIN
    return status


def _of_storage(error: BaseException) -> BaseException:
    """Turn failures to write the state into the same errors as failures to write the log."""
    if (full := _as_disk_full(error)) is not None:
        return full
    if isinstance(error, StateLost) and error.errno == EIO:
        return StorageFailed("sync", Path(error.filename), EIO)
    if not isinstance(error, StateError):
        return error
    return StorageFailed("write to", Path(error.filename), error.errno or EIO)


def _as_disk_full(error: BaseException) -> DiskFull | None:
    """Return a DiskFull if a lack of blocks, inodes or quota has caused the error.

    The process cannot continue after a change that failed halfway. But the disk is not faulty, and
    a start recovers from such a change as it does from a crash."""
    if isinstance(error, DiskFull):
        return error
    if isinstance(error, StorageFailed):
        return DiskFull(error.what, error.path, error.errno) if error.errno in FULL else None
    for failure in (error, error.__cause__):
        if isinstance(failure, OSError) and failure.errno in FULL:
            file = failure.filename or getattr(error, "filename", None)
            if file is not None:
                return DiskFull("write to", Path(file), failure.errno)
    return None


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from _leaves(inner)
    else:
        yield error
