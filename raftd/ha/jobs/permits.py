"""Permits for an extra run of a job, which `raftctl jobs NAME --rerun` grants on one host.

The files are next to the node's socket. They therefore belong to one cluster, and `raftctl once`
can read them in any sandbox in which it can reach the node.

SOCKET.rerun-NAME   The permit: its expiry in Unix milliseconds, a space, and the ID of the job's
                    last run. Any claim changes that ID, so it also ends a permit that remains.
SOCKET.extra-NAME   The invocation ID of the service that was started manually or with the permit.
                    It exists until the job next starts for another reason than Restart=.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import remove, replace_file
from raftd.ha.cluster import discovery
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs.own_service import Cause
from raftd.workloads.jobs import Run

VALID_MS = 600_000
_MAX_BYTES = 4096


class Start(NamedTuple):
    """What this host knows about one start of a job."""

    cause: Cause
    permit: str | None = None
    """The ID of the run after which an extra run is permitted, or "" before the first run."""
    restarts_extra: bool = False
    """Whether systemd is restarting the service after a start that was manual or had a permit."""

    def is_extra(self, last: Run | None) -> bool:
        """Return whether this start is manual, or has a permit that no later claim has ended."""
        return self.cause.is_manual or self.permit == _id_of(last)

    def is_regular(self, last: Run | None) -> bool:
        """Return whether this start may begin a period."""
        if self.restarts_extra or self.is_extra(last):
            return False
        has_lost_the_race = last is not None and last.is_extra and last.result is None
        return self.permit is None or not has_lost_the_race


class Permits:
    """The permit of one job on this host."""

    def __init__(self, connection: NodeConnection, name: str) -> None:
        self._connection = connection
        self._name = name

    def grant(self, last: Run | None) -> int:
        """Permit one extra run after `last`, and return the permit's expiry. Raises Failure."""
        socket = self._socket()
        if not _is_administrator(os.geteuid(), socket):
            raise Failure("only root can permit an extra run: use sudo", ExitCode.NOT_PERMITTED)
        until_ms = time.time_ns() // 1_000_000 + VALID_MS
        path = self._path(socket, "rerun")
        try:
            replace_file(path, f"{until_ms} {_id_of(last)}".encode(), 0o644, sync=False)
        except OSError as error:
            raise Failure(f"cannot write the permit {path}: {error.strerror}") from None
        return until_ms

    def start(self, cause: Cause) -> Start:
        """Return what is known about the start that runs this process. Raises Failure."""
        socket = self._socket()
        marker = self._path(socket, "extra")
        invocation = os.environ.get("INVOCATION_ID", "")
        permit = None if cause.is_by_timer else self._permit(socket)
        is_own_restart = cause.is_restart and not cause.is_by_timer
        restarts_extra = is_own_restart and bool(_read(marker, socket))
        with suppress(OSError):  # A sandbox can make the directory read-only.
            if invocation and (cause.is_manual or permit is not None):
                replace_file(marker, invocation.encode(), 0o644, sync=False)
            elif not restarts_extra:
                remove(marker)
        return Start(cause, permit, restarts_extra)

    def use(self) -> None:
        """Remove the permit."""
        with suppress(OSError, Failure):
            remove(self._path(self._socket(), "rerun"))

    def _permit(self, socket: str) -> str | None:
        until, _, last_id = _read(self._path(socket, "rerun"), socket).partition(" ")
        try:
            left_ms = int(until) - time.time_ns() // 1_000_000
        except ValueError:
            return None
        return last_id if 0 < left_ms <= VALID_MS else None

    def _socket(self) -> str:
        return os.path.realpath(discovery.find(self._connection.node, self._connection.socket))

    def _path(self, socket: str, kind: str) -> str:
        return f"{socket}.{kind}-{self._name}"


def _id_of(run: Run | None) -> str:
    return "" if run is None else run.id


def _is_administrator(user: int, socket: str) -> bool:
    """Return whether the user is root or runs the node, and may therefore claim runs."""
    with suppress(OSError):
        return user == 0 or user == Path(socket).stat().st_uid
    return False


def _read(path: str, socket: str) -> str:
    """Return the text of a file that an administrator has written, or else an empty string."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
    with suppress(OSError), os.fdopen(os.open(path, flags), "rb") as file:
        if _is_administrator(os.fstat(file.fileno()).st_uid, socket):
            return os.read(file.fileno(), _MAX_BYTES).decode(errors="replace")
    return ""
