"""Locates the socket of the local node, or explains why no node is available."""

from __future__ import annotations

import os
from collections.abc import Sequence

from raftd.client import discovery
from raftd.client.discovery import SeveralDaemons
from raftd.client.errors import NoDaemon, NotAdmitted
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.systemd import services

CONFIGURATIONS, DATA = "/etc/raftd", "/var/lib/raftd"
SET_UP = (
    "run `raftd init --tokens` to create a new cluster, or `raftd join` to join an existing one"
)
_ELSEWHERE = (
    "set one up with `raftd init` or `raftd join`,"
    f" or specify another socket with --socket or {discovery.VARIABLE}"
)


def find(node: str | None, socket: str | None) -> str:
    """Return the path of the daemon's socket. Raises Failure if there is none, or more than one."""
    try:
        return choose(node, socket)
    except NotAdmitted as error:
        message = f"not permitted: cannot access {error.path}; run raftctl as root"
        raise Failure(message, ExitCode.NOT_PERMITTED) from None
    except NoDaemon:
        raise _no_node_running(node) from None


def choose(node: str | None, socket: str | None, roots: Sequence[str] = ()) -> str:
    """Like `find`, but raise NoDaemon or NotAdmitted instead of asking systemd for the cause."""
    if socket == "":
        raise Failure("--socket '': specify a socket path, or omit the option", ExitCode.USAGE)
    try:
        return discovery.find(node, socket, roots)
    except ValueError as error:
        raise Failure(f"--node {error}", ExitCode.USAGE) from None
    except SeveralDaemons as error:
        raise Failure(_ambiguous_node(node, error), ExitCode.USAGE) from None


def is_fresh() -> bool:
    """Return whether the host has only the package's trial configuration, and has never used it."""
    # These two modules would add 7 ms to `raftctl status`, which must take less than 100 ms.
    import hashlib  # noqa: PLC0415
    from pathlib import Path  # noqa: PLC0415

    try:
        (file,) = Path(CONFIGURATIONS).glob("*.toml")
        # raftd.setup.new_file.is_trial: the last line has the SHA-256 of the others.
        text, _, digest = file.read_bytes().rpartition(b"# ")
        is_trial = digest.strip() == hashlib.sha256(text).hexdigest().encode()
        directory = f"{DATA}/{file.stem}"
        return is_trial and (not os.path.lexists(directory) or has_only_key(directory))
    except (OSError, ValueError):
        return False


def has_only_key(directory: str) -> bool:
    """Return whether a data directory has only what `raftd join` writes before the node's first
    start, even if the token is refused. Raises OSError."""
    names = set(os.listdir(directory))  # noqa: PTH208
    return names - {"lock"} == {"keys"}


def _no_node_running(node: str | None) -> Failure:
    """Return the Failure for a missing node, with systemd's explanation or with setup advice."""
    message = "No raftd node is running on this host"
    if node is not None:
        message = f"{node} is not running on this host"
    found = services.finding(node)
    if found is None:
        here = ", ".join(discovery.nodes())
        return Failure(
            f"{message}; {f'running here: {here}' if here else _ELSEWHERE}", ExitCode.NO_DAEMON
        )
    what, log_line = found
    if is_fresh():
        what = (
            f"raftd is not set up: {SET_UP}. To try a single node, run"
            " `systemctl start raftd@node1`"
        )
    failure = Failure(f"{message}: {what}", ExitCode.NO_DAEMON)
    if log_line:
        failure.add_note(f"Last log line: {log_line}")
    return failure


def _ambiguous_node(node: str | None, error: SeveralDaemons) -> str:
    what = "several nodes are running" if node is None else f"there are two nodes named {node}"
    return f"{what}; select one: {' or '.join(f'--{name} {value}' for name, value in error.ways)}"
