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
from raftd.config.config import TABLES, Config, ConfigError, load
from raftd.config.credentials import CredentialsError
from raftd.exit_status import ExitStatus
from raftd.journal import levels
from raftd.setting_table import Setting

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
    rows = list(_rows(config))
    width = max(len(key) for key, _ in rows)
    for key, value in rows:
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


def _rows(config: Config) -> Iterator[tuple[str, str]]:
    """Yield the name and the displayed value of each setting that has an effect."""
    yield "file", str(config.source)
    for field, value in msgspec.structs.asdict(config).items():
        if field in TABLES[""]:
            yield from _row(field, TABLES[""][field], value)
        elif field == "members":
            for name, address in config.members.items():
                own = " (this node)" if name == config.name else ""
                yield "member", f"{name} at {address or 'no address'}{own}"
        elif field in TABLES:
            for key, inner_value in _in_use(config, field).items():
                yield from _row(f"{field}.{key}", TABLES[field][key], inner_value)


def _in_use(config: Config, header: str) -> dict[str, object]:
    """Return the values of a table, without those of features that are disabled."""
    table = getattr(config, header)
    if header == "tls" and (table is None or config.own_keys):
        return {}
    values = msgspec.structs.asdict(table)
    is_port = "listen" in values
    if not is_port:
        return values
    return {key: value for key, value in values.items() if value} if table.listen else {}


def _row(name: str, setting: Setting, value: object) -> Iterator[tuple[str, str]]:
    if setting.display is not None and (shown := setting.display(value)):
        yield name, shown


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
