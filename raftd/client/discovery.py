"""Locates the daemon's socket: the one given by the caller or RAFTD_SOCKET, or the only local one.

System nodes listen on /run/raftd/NODE/raftd.sock, and a user's own nodes on raftd/NODE/raftd.sock
in the user's runtime directory. This module avoids pathlib, which takes 5 ms to import.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator, Sequence

from raftd.client.errors import NoDaemon, NotAdmitted
from raftd.errors import CallFailed

VARIABLE = "RAFTD_SOCKET"
SYSTEM_DIRECTORY = "/run/raftd"
_SOCKET = "raftd.sock"
_NAME = re.compile(r"(?!\.{1,2}\Z)[A-Za-z0-9._-]{1,63}\Z")


class SeveralDaemons(CallFailed):
    """More than one daemon runs on this host. `ways` has an (option, value) pair to select each."""

    def __init__(self, paths: list[str]) -> None:
        names = [path.split("/")[-2] for path in paths]
        self.ways = [("node", name) for name in names]
        if len(set(names)) < len(names):
            self.ways = [("socket", path) for path in paths]
        which = " or ".join(f"{option}={value!r}" for option, value in self.ways)
        super().__init__(f"several daemons run on this host; select one with {which}")


def find(node: str | None = None, socket: str | None = None, roots: Sequence[str] = ()) -> str:
    """Return `socket` if given, or else the socket of `node`, RAFTD_SOCKET, or the only local one.

    `roots` replaces the default directories.
    Raises NoDaemon, SeveralDaemons, NotAdmitted, and ValueError if `node` is not a valid name.
    """
    if socket is not None:
        return socket
    if node is not None:
        return _socket_of_node(node, roots)
    return os.environ.get(VARIABLE) or _only_socket(roots)


def nodes(roots: Sequence[str] = ()) -> list[str]:
    """Return the names of the nodes that have a socket in `roots` or the default directories."""
    return sorted({name for name, _ in _sockets(roots)})


def user_directory() -> str:
    """Return the directory with the sockets of this user's own nodes.

    It equals platformdirs.user_runtime_dir("raftd"), without depending on that library."""
    user = os.geteuid()
    for directory in (os.environ.get("XDG_RUNTIME_DIR", ""), f"/run/user/{user}"):
        if _is_private_to(directory, user):
            return f"{directory}/raftd"
    return f"{os.environ.get('TMPDIR') or '/tmp'}/runtime-{user}/raftd"  # noqa: S108


def _is_private_to(directory: str, user: int) -> bool:
    """Return whether `directory` is private to `user`, so nobody else can plant a socket in it."""
    try:
        found = os.lstat(directory)
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == user and not found.st_mode & 0o077


def _socket_of_node(node: str, roots: Sequence[str]) -> str:
    if not _NAME.match(node):
        raise ValueError(f"{node!r}: a node name must be 1 to 63 letters, digits, '.', '_' or '-'")
    found = [path for name, path in _sockets(roots) if name == node]
    if len(found) > 1:
        raise SeveralDaemons(found)
    if not found:
        _check_permission(roots)
        here = ", ".join(nodes(roots)) or "no node"
        raise NoDaemon(f"{SYSTEM_DIRECTORY}/{node}", f"this host runs {here}")
    return found[0]


def _only_socket(roots: Sequence[str]) -> str:
    found = [path for _, path in _sockets(roots)]
    # A user without access to the system's nodes can only mean one of their own.
    usable = [path for path in found if os.access(path, os.W_OK, effective_ids=True)] or found
    if len(usable) > 1:
        raise SeveralDaemons(usable)
    if not usable:
        _check_permission(roots)
        raise NoDaemon(
            SYSTEM_DIRECTORY, f"this host runs no node; if its socket is elsewhere, set {VARIABLE}"
        )
    return usable[0]


def _check_permission(roots: Sequence[str]) -> None:
    """Raise NotAdmitted if this user cannot read a directory that may contain sockets."""
    for directory in roots or _directories():
        try:
            os.listdir(directory)  # noqa: PTH208
        except PermissionError:
            raise NotAdmitted(directory) from None
        except OSError:
            continue


def _sockets(roots: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield (node, socket) pairs, system nodes first.

    A socket in a directory that this user cannot read is included, so that the call fails with the
    real cause, NotAdmitted."""
    for directory in roots or _directories():
        try:
            names = sorted(os.listdir(directory))  # noqa: PTH208 - names are all we want
        except OSError:
            continue
        for name in names:
            path = f"{directory}/{name}/{_SOCKET}"
            try:
                os.stat(path)  # noqa: PTH116
            except PermissionError:
                yield name, path
            except OSError:
                continue
            else:
                yield name, path


def _directories() -> tuple[str, ...]:
    return SYSTEM_DIRECTORY, user_directory()
