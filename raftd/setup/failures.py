"""Maps failures of files, the data directory and openssl to a message and an exit status."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from raftd.config import say
from raftd.config.credentials import CredentialsError
from raftd.exit_status import ExitStatus
from raftd.storage.errors import EXIT_STATUSES, StorageError, is_full

_USER_ERRORS = (
    FileExistsError,
    FileNotFoundError,
    IsADirectoryError,
    NotADirectoryError,
    PermissionError,
)
"""Errors that the user has caused, with a wrong path for example. No disk has failed."""


@contextmanager
def exit_statuses() -> Iterator[None]:
    """Report an error in one line, and exit with the documented status."""
    try:
        yield
    except (StorageError, CredentialsError) as error:
        say.fail(str(error), EXIT_STATUSES.get(type(error), ExitStatus.FAILED))
    except OSError as error:
        where = f"{error.filename}: " if error.filename else ""
        say.fail(f"{where}{error.strerror or error}", _status(error))


def _status(error: OSError) -> ExitStatus:
    if isinstance(error, _USER_ERRORS):
        return ExitStatus.USAGE
    return ExitStatus.TRY_AGAIN if is_full(error) else ExitStatus.IO_FAILED
