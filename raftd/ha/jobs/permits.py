"""Permits for an extra run of a job, which `raftctl jobs NAME --rerun` grants on one host.

The files are next to the node's socket. They therefore belong to one cluster, and `raftctl once`
can read them in any sandbox in which it can reach the node.

SOCKET.rerun-NAME   The permit: its expiry in Unix milliseconds, a space, and the ID of the job's
                    last run. Any claim changes that ID, so it also ends a permit that remains.
SOCKET.extra-NAME   The invocation ID of the service that has used the permit. It exists until the
                    job next starts for another reason than Restart=.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import remove, replace_file
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.cluster import discovery
from raftd.ha.cluster.session import Session
from raftd.ha.jobs import own_service
from raftd.workloads.jobs import Run

VALID_MS = 600_000
_MAX_BYTES = 4096


class Start(NamedTuple):
    """What this host knows about one start of a job."""

    permit: str | None = None
    """The ID of the run after which an extra run is permitted, or "" before the first run."""
    is_restart: bool = False
    """Whether systemd is restarting the service after an extra run."""

    def is_extra(self, last: Run | None) -> bool:
        """Return whether this start has a permit, and no host has claimed a run since."""
        return self.permit == _id_of(last)

    def repeats(self, last: Run) -> bool:
        """Return whether this start only repeats the extra run `last`, so it begins no period."""
        lost_the_race = self.permit is not None and last.result is None
        return last.is_extra and (self.is_restart or lost_the_race)


class Permits:
    """The permit of one job on this host."""

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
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

    @cached_property
    def start(self) -> Start:
        """What is known about the start that runs this process. Raises Failure."""
        socket = self._socket()
        is_restart = self._is_restart(socket)
        permit = self._permit(socket)
        if permit is not None:
            # If systemd cannot be asked, the start uses the permit, as a start by cron does.
            with suppress(ProgramFailed):
                if own_service.is_started_by_timer():
                    permit = None
        return Start(permit, is_restart)

    def use(self) -> None:
        """Remove the permit that this start has found, and remember which service has used it."""
        if self.start.permit is None:
            return
        with suppress(OSError, Failure):  # A sandbox can make the directory read-only.
            socket = self._socket()
            remove(self._path(socket, "rerun"))
            if invocation := os.environ.get("INVOCATION_ID"):
                replace_file(self._path(socket, "extra"), invocation.encode(), 0o644, sync=False)

    def _is_restart(self, socket: str) -> bool:
        marker = self._path(socket, "extra")
        invocation = _read(marker, socket)
        if not invocation:
            return False
        is_restart = False
        try:
            if invocation != os.environ.get("INVOCATION_ID"):
                is_restart = own_service.is_restarted()
        finally:
            if not is_restart:  # also after an error, which then fails only one start
                with suppress(OSError):
                    remove(marker)
        return is_restart

    def _permit(self, socket: str) -> str | None:
        until, _, last_id = _read(self._path(socket, "rerun"), socket).partition(" ")
        try:
            left_ms = int(until) - time.time_ns() // 1_000_000
        except ValueError:
            return None
        return last_id if 0 < left_ms <= VALID_MS else None

    def _socket(self) -> str:
        return os.path.realpath(discovery.find(self._session.node, self._session.socket))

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
