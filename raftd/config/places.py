"""Default paths of a node's files: in the system's directories, or in the user's own.

The system's directories are used if root runs the node or its configuration is in /etc/raftd.
A systemd unit's directories take precedence (systemd.exec(5): StateDirectory=, RuntimeDirectory=).
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable
from pathlib import Path

import platformdirs

SYSTEM_CONFIGURATION = Path("/etc/raftd")


class NoHome(Exception):
    """A default path is in the user's home directory, but the user has none."""

    def __init__(self) -> None:
        super().__init__(f"cannot find a home directory for user {os.geteuid()}; set HOME")


def is_system(configuration: Path) -> bool:
    """Return whether the node with this configuration file uses the system's directories."""
    return os.geteuid() == 0 or configuration.is_relative_to(SYSTEM_CONFIGURATION)


def configuration_directory() -> Path:
    """Return the directory of this user's NODE.toml files. Raises NoHome."""
    return SYSTEM_CONFIGURATION if os.geteuid() == 0 else _in_home(platformdirs.user_config_path)


def configuration_files() -> list[Path]:
    """Return this user's NODE.toml files. Raises NoHome, OSError."""
    try:
        paths = sorted(configuration_directory().iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return []
    return [path for path in paths if path.name.endswith(".toml")]


def data_directory(node: str, *, system: bool) -> Path:
    """Return the node's data directory. Raises NoHome."""
    if given := _given_by_systemd("STATE_DIRECTORY", node):
        return given
    parent = Path("/var/lib/raftd") if system else _in_home(platformdirs.user_data_path)
    return parent / node


def socket(node: str, *, system: bool) -> Path:
    """Return the node's socket path. Raises OSError if the user has no safe runtime directory."""
    given = _given_by_systemd("RUNTIME_DIRECTORY", node)
    return (given or _runtime_directory(system) / node) / "raftd.sock"


def _in_home(find: Callable[[str], Path]) -> Path:
    try:
        return find("raftd")
    except RuntimeError as error:
        raise NoHome from error


def _runtime_directory(system: bool) -> Path:
    if system:
        return Path("/run/raftd")
    with warnings.catch_warnings():  # no XDG_RUNTIME_DIR: raftctl then looks in the same place
        warnings.simplefilter("ignore")
        return platformdirs.user_runtime_path("raftd")


def systemd_directory(variable: str) -> Path | None:
    """Return the first absolute path in `variable`, a list such as /var/lib/raftd/a:/srv/other."""
    for text in os.environ.get(variable, "").split(":"):
        path = Path(text)
        if path.is_absolute():
            return path
    return None


def _given_by_systemd(variable: str, node: str) -> Path | None:
    """Return the node's directory according to `variable`.

    If it does not end in the node's name, nodes may share it, so the node gets a subdirectory.
    """
    path = systemd_directory(variable)
    if path is None or path.name == node:
        return path
    return path / node
