"""Creates the file of the Unix socket, with the right group and mode, and removes it at the end.

A killed daemon leaves its socket file behind. The next daemon replaces the file only if no process
is listening on it.
"""

from __future__ import annotations

import errno
import grp
import os
import socket
import stat
from contextlib import suppress
from pathlib import Path

from raftd.config.credentials import node_user
from raftd.wire.address import MAX_SOCKET_PATH_BYTES

MODE = 0o660
_BACKLOG = 512
"""The listen backlog. A longer one would make each client wait longer under a sustained flood."""
_PROBE_TIMEOUT = 1.0
_NOT_IN_GROUP = "the node's user is not in group {!r} (socket_group); add the user to it"
_ONLY_FOR_THE_SERVICE = (
    "; if only the service cannot write there, allow it with ReadWritePaths= (see socket in"
    " raftd.toml(5))"
)


class SocketError(Exception):
    """The socket cannot be served; the message says which, why, and what to do."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(f"cannot listen on {path}: {reason}")
        self.path = path
        self.reason = reason


class SocketInUse(SocketError):
    """Another process serves the socket."""


class SocketFile:
    """A listening, non-blocking socket at `path` with mode 0660 and, if given, this group."""

    def __init__(self, path: Path, group: str | None) -> None:
        """Bind and listen. Raises SocketError or SocketInUse, and leaves no file behind then."""
        self.path = path
        size = len(os.fsencode(path))
        if size > MAX_SOCKET_PATH_BYTES:
            reason = f"the path is {size} bytes long, but the limit is {MAX_SOCKET_PATH_BYTES}"
            raise SocketError(path, f"{reason}; set `socket` to a shorter path")
        group_id = None if group is None else _group_id(path, group)
        try:
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            _remove_stale(path)
        except (OSError, ValueError) as error:
            raise SocketError(path, _reason(error)) from error
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._inode = 0
        try:
            self._bind(group, group_id)
        except BaseException:
            self.close()
            raise

    def _bind(self, group: str | None, group_id: int | None) -> None:
        try:
            self.socket.setblocking(False)
            self.socket.bind(os.fspath(self.path))
            self._inode = self.path.lstat().st_ino
            if group_id is not None:
                os.chown(self.path, -1, group_id)
            self.path.chmod(MODE)
            # Nobody can connect before this line, so group and mode are set in time.
            self.socket.listen(_BACKLOG)
        except PermissionError as error:
            if group_id is None or not self._inode:
                raise SocketError(self.path, _reason(error)) from error
            raise SocketError(self.path, _NOT_IN_GROUP.format(group)) from error
        except OSError as error:
            raise SocketError(self.path, _reason(error)) from error

    def close(self) -> None:
        """Stop listening and remove the file, unless another daemon has replaced it."""
        self.socket.close()
        with suppress(OSError):  # the file or its directory is already gone
            if self._inode and self.path.lstat().st_ino == self._inode:
                self.path.unlink()


def check(path: Path, group: str | None) -> None:
    """Raise SocketError if this process could not create the socket. This changes nothing."""
    own = os.getegid() if group is None else _group_id(path, group)
    groups = {*os.getgroups(), *os.getgrouplist(node_user(), os.getegid())}
    if os.geteuid() and own not in groups:
        raise SocketError(path, _NOT_IN_GROUP.format(group))
    parent = next(filter(Path.exists, path.parents))  # the start creates the missing directories
    if not os.access(parent, os.W_OK | os.X_OK):
        raise SocketError(path, f"{parent} is not writable{_ONLY_FOR_THE_SERVICE}")


def _group_id(path: Path, group: str) -> int:
    try:
        return grp.getgrnam(group).gr_gid
    except KeyError:
        reason = (
            f"group {group!r} does not exist; create it, or set `socket_group` to another group"
        )
        raise SocketError(path, reason) from None


def _remove_stale(path: Path) -> None:
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise SocketError(path, "the file exists and is not a socket; set `socket` to another path")
    if _is_served(path):
        raise SocketInUse(
            path,
            "another process is using it, so the node may be running already; check with"
            " `raftctl status`, or set `socket` to another path",
        )
    path.unlink(missing_ok=True)


def _is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(_PROBE_TIMEOUT)
        try:
            probe.connect(os.fspath(path))
        except (ConnectionRefusedError, FileNotFoundError):
            return False
        except (BlockingIOError, TimeoutError):
            return True  # the queue of new connections is full
    return True


def _reason(error: OSError | ValueError) -> str:
    if not isinstance(error, OSError) or not error.strerror:
        return str(error)
    text = f"{error.strerror} ({error.filename})" if error.filename else error.strerror
    return text + _ONLY_FOR_THE_SERVICE if error.errno == errno.EROFS else text
