"""`raftd check-config FILE`: validates a node's configuration and prints its settings."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from raftd.config import credentials, places, port_tls, say
from raftd.config.config import Config, ConfigError, load
from raftd.config.credentials import CredentialsError
from raftd.exit_status import ExitStatus
from raftd.journal import levels

CONFIGURATION_FILE = click.Path(path_type=Path, readable=False)
"""click does not check whether the file can be read: `load_or_exit` reports that with the rest."""


@click.command("check-config", short_help="Validate a configuration file.")
@click.argument("file", type=CONFIGURATION_FILE)
def check_config(file: Path) -> None:
    """Validate a configuration FILE and print the effective settings.

    Run this before you restart a node with a changed configuration. The command also checks the
    certificate files that the configuration uses. If a node cannot use the configuration, the
    command reports the errors and exits with status 78.
    """
    config = load_or_exit(file)
    for warning in config.warnings:
        say.warning(warning)
    if config.tls is not None and not config.own_keys:
        try:
            own = credentials.load(config.tls, config.name)
        except CredentialsError as error:
            say.fail(str(error), ExitStatus.CONFIGURATION)
        if own.warning is not None:
            say.warning(own.warning)
    if config.etcd.is_encrypted:
        try:
            files = port_tls.read(config.etcd, config.peers_ca)
        except CredentialsError as error:
            say.fail(str(error), ExitStatus.CONFIGURATION)
        for warning in port_tls.warnings(config.etcd, files, (), time.time()):
            say.warning(warning)
    width = max(len(key) for key, _ in _rows(config))
    for key, value in _rows(config):
        click.echo(f"{key:{width}}  {value}")


def load_or_exit(file: Path) -> Config:
    """Read the configuration and check RAFTD_LOG. Report all problems and exit if there are any."""
    try:
        config = load(file)
        levels.parse(os.environ.get(levels.VARIABLE) or config.log)
    except ConfigError as error:
        for problem in error.problems:
            say.error(problem)
        sys.exit(ExitStatus.CONFIGURATION)
    except levels.LogSpecError as error:
        say.fail(f"{levels.VARIABLE}: {error}", ExitStatus.CONFIGURATION)
    return config


def _rows(config: Config) -> Iterator[tuple[str, object]]:
    yield "file", config.source
    yield "name", config.name
    if config.cluster:
        yield "cluster", config.cluster
    if config.join:
        yield (
            "join",
            f"cluster {config.join.cluster_id.hex()}, admitted by entry {config.join.index}",
        )
    for name, address in config.members.items():
        own = " (this node)" if name == config.name else ""
        yield "member", f"{name} at {address or 'no address'}{own}"
    yield "listen", config.listen or "nowhere: no other node can connect"
    if config.own_keys:
        yield "own_keys", "true"
    elif config.tls is not None:
        for key, value in msgspec.structs.asdict(config.tls).items():
            yield f"tls.{key}", value
    yield "data_dir", config.data_dir
    yield "socket", config.socket
    yield "socket_group", config.socket_group or "the group of the process"
    yield "election_timeout_ms", "{} to {}".format(*config.election_timeout_ms)
    yield "heartbeat_interval_ms", config.heartbeat_interval_ms
    yield "check_interval_ms", config.check_interval_ms
    yield "priority", config.priority
    yield "log", config.log
    for key, value in msgspec.structs.asdict(config.limits).items():
        yield f"limits.{key}", value
    yield from config.etcd.rows()
    if config.metrics.listen:
        yield "metrics.listen", ", ".join(map(str, config.metrics.listen))


def only_configuration() -> Path:
    """Return the only file in the configuration directory. Exit if there are none or several."""
    directory = places.configuration_directory()
    try:
        files = places.configuration_files()
    except OSError as error:
        say.fail(
            f"cannot look for a configuration in {directory}: {error.strerror}; check HOME, or"
            " specify a configuration with --config FILE",
            ExitStatus.USAGE,
        )
    if len(files) != 1:
        say.fail(
            f"found {len(files) or 'no'} configurations in {directory}; specify one with --config"
            " FILE",
            ExitStatus.USAGE,
        )
    return files[0]
