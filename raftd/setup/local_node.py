"""Manages the configuration, data directory and systemd unit of a local node with its own key.

On an error, the methods of `LocalNode` either print it and exit, or raise an exception that
raftd.setup.failures reports.
"""

from __future__ import annotations

import json
import os
import shlex
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, TypeVar

import click
import trio

from raftd.client.blocking import BlockingConnection
from raftd.client.calls import Call
from raftd.config import join, places, say
from raftd.config.config import Config, ConfigError, from_settings
from raftd.exit_status import ExitStatus
from raftd.ha.base import programs
from raftd.ha.cluster import node_calls
from raftd.ha.systemd import properties, services
from raftd.node.keys.keyring import Keyring, KeyStore
from raftd.reports import ClusterStatus
from raftd.setup import hosts, new_file
from raftd.storage.directory import Directory, NodeDocument, node_in
from raftd.storage.files import REAL_FILES
from raftd.transport.errors import CannotListen
from raftd.transport.listening import check_listen
from raftd.wire import address

T = TypeVar("T")

_HEADER = """\
# All settings: raftd.toml(5). The key of this node is in its data directory. Change the members
# with `raftctl members`.
"""
_OF_ANOTHER_CLUSTER = {"join", "members", "advertise", "cluster", "tls", "allow_plaintext"}


class LocalNode:
    """A node that is being set up on this host.

    `old` holds the settings of an existing configuration file. Those that do not describe a
    cluster, such as data_dir and listen, are kept."""

    def __init__(self, name: str, url: str, file: Path | None = None) -> None:
        self.name = name
        self.file = file or places.configuration_directory() / f"{name}.toml"
        self.old = _read(self.file)
        kept = {key: value for key, value in self.old.items() if key not in _OF_ANOTHER_CLUSTER}
        if str(kept.get("listen")).startswith("tcp://"):
            kept["listen"] = f"tls+{kept['listen']}"
        self._kept = kept
        self._settings = kept | {"name": name, "own_keys": True, "members": {name: url}}
        try:
            self.config: Config = from_settings(self.file, self._settings)
        except ConfigError as error:
            say.fail(str(error), ExitStatus.CONFIGURATION)
        self.unit = NodeUnit(name, self.file)

    def write_configuration(self, more: Mapping[str, object]) -> None:
        """Write the configuration with the additional settings `more`.

        A dotted name such as "limits.history_days" refers to a setting in a table."""
        settings: dict[str, Any] = dict(self._settings)
        for name, value in more.items():
            table, dot, key = name.partition(".")
            settings[table] = {**settings.get(table, {}), key: value} if dot else value
        if settings != self.old:
            new_file.write(self.file, _toml(settings), force=True, check_data=False)
        new_file.remove_trial(warn=False)

    def write_single_configuration(self) -> None:
        """Make sure that the file lets the node start as a single node, which has no key yet.

        The administrator may have deleted the file, or prepared it for the cluster."""
        if new_file.is_trial(self.file) or ("members" in self.old and "listen" not in self.old):
            return
        settings: dict[str, Any] = self._kept | {"members": {self.name: ""}}
        if "listen" in settings:  # a single node opens no plaintext port; `__init__` undoes this
            settings["listen"] = settings["listen"].removeprefix("tls+")
        new_file.write(self.file, _toml(settings), force=True, check_data=False)

    def require_address(self, advice: str) -> None:
        """Exit unless the node's address belongs to this host and its port is free."""
        url = self.config.advertise
        if "listen" not in self.old and not hosts.is_here(url):
            for unknown in hosts.unknown({self.name: url}):
                say.fail(unknown, ExitStatus.USAGE)
            host = address.parse(url).host
            say.fail(
                f"{self.name} is at {host}, which is not this host; {advice}", ExitStatus.USAGE
            )
        try:
            trio.run(check_listen, self.config.listen)
        except CannotListen as error:
            say.fail(str(error), ExitStatus.TRY_AGAIN)

    # ---- the data directory

    def read(self) -> tuple[NodeDocument | None, Keyring]:
        """Return the node document and the keyring. This also works while the node runs.

        The document is None if the node has never been started."""
        directory = self.config.data_dir
        with _as_owner(directory):
            return node_in(REAL_FILES, directory), KeyStore(directory).load()

    @contextmanager
    def keys(self) -> Iterator[KeyStore]:
        """Lock the directory, to change the keys. Raises DirectoryLocked if the node runs."""
        directory = self.config.data_dir
        with _as_owner(directory), closing(Directory(REAL_FILES, directory)):
            store = KeyStore(directory)
            store.load()
            yield store

    # ---- the daemon

    def start(self) -> bool:
        """Enable and start the unit. If there is none, print instructions and return False."""
        if not self.unit.exists():
            click.echo(f"Start the node:  raftd run --config {shlex.quote(str(self.file))}")
            return False
        self.unit.run("enable", "--now")
        click.echo(f"{self.unit.name}  enabled and started")
        return True

    def stop(self) -> None:
        if self.unit.exists():
            self.unit.run("stop")

    def do(self, call: Call[T]) -> T:
        """Make a call on the node's socket, and return its result. Raises CallFailed."""
        with closing(BlockingConnection(self.config.socket, timeout=10)) as client:
            return call.answer(client.call(call.method, call.parameters))

    def status(self) -> ClusterStatus:
        """Return the status that the running node reports. Raises CallFailed."""
        return self.do(node_calls.status())


class NodeUnit:
    """The systemd unit of the node whose configuration is `file`. Exits if systemctl fails."""

    def __init__(self, node: str, file: Path) -> None:
        self.name = f"raftd@{node}"
        self._file = file

    def exists(self) -> bool:
        return (
            self._file.parent == Path("/etc/raftd")
            and services.has_systemd()
            and self._property("LoadState") != "not-found"
        )

    def is_running_or_enabled(self) -> bool:
        return self.exists() and (
            self._property("ActiveState") not in {"inactive", "failed"}
            or self._property("UnitFileState") == "enabled"
        )

    def run(self, *words: str) -> None:
        """Run a systemctl command on the unit."""
        command = ("systemctl", *words, "--quiet", f"{self.name}.service")
        with self._exit_on_failure(words[0]):
            programs.run(*command, timeout_s=programs.JOB_S)

    def _property(self, name: str) -> str:
        with self._exit_on_failure("show"):
            return properties.value(f"{self.name}.service", name)

    @contextmanager
    def _exit_on_failure(self, action: str) -> Iterator[None]:
        try:
            yield
        except programs.ProgramFailed as failure:
            say.fail(
                f"cannot {action} {self.name}: {failure}\n"
                f"See `journalctl -u {self.name}`, then run this again",
                ExitStatus.FAILED,
            )


@contextmanager
def _as_owner(directory: Path) -> Iterator[None]:
    """If running as root, switch to the user who owns `directory` or its nearest non-root parent.

    A new directory belongs to root until systemd starts the unit and gives it to the node's user.
    """
    user = os.geteuid()
    group = os.getegid()
    mask = os.umask(0o022)
    nearest_first = [directory, *directory.parents]
    existing = [path.stat() for path in nearest_first if path.exists()]
    owner = next((status for status in existing if status.st_uid != 0), None)
    try:
        if user == 0 and owner is not None:
            os.setegid(owner.st_gid)
            os.seteuid(owner.st_uid)
        yield
    finally:
        os.seteuid(user)
        os.setegid(group)
        os.umask(mask)


def _read(file: Path) -> dict[str, Any]:
    if not file.is_file() or new_file.is_trial(file):
        return {}
    try:
        return tomllib.loads(file.read_text(encoding="utf-8-sig"))
    except (ValueError, RecursionError) as error:
        say.fail(f"{file}: is not valid TOML: {error}; correct it", ExitStatus.CONFIGURATION)


def _toml(settings: Mapping[str, Any]) -> str:
    def lines(table: Mapping[str, object]) -> str:
        return "".join(
            f"{join.toml_key(key)} = {json.dumps(value, ensure_ascii=False)}\n"
            for key, value in table.items()
            if not isinstance(value, dict)
        )

    tables = [f"[{key}]\n{lines(each)}" for key, each in settings.items() if isinstance(each, dict)]
    return "\n".join([_HEADER, lines(settings), *tables])
