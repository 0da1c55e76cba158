"""`raftd run --config FILE`: runs one node in the foreground, until SIGTERM or Ctrl-C."""

from __future__ import annotations

import logging
import sys
from pathlib import Path

import click

from raftd.config.check_config import CONFIGURATION_FILE, load_or_exit, only_configuration
from raftd.journal import levels


@click.command(short_help="Run one node in the foreground.")
@click.option(
    "--config",
    "file",
    metavar="FILE",
    type=CONFIGURATION_FILE,
    help="The node's configuration file. Default: the only file in /etc/raftd or, for users other "
    "than root, in the user's configuration directory.",
)
def run(file: Path | None) -> None:
    """Run one node in the foreground.

    The systemd service raftd@NODE runs this command. SIGTERM or Ctrl-C stops the node. SIGHUP
    reloads the log levels and the certificates.
    """
    config = load_or_exit(file or only_configuration())
    levels.configure(config.log, node=config.name)
    for warning in config.warnings:
        logging.getLogger("raftd.daemon").warning(warning)
    # Imported late, so that an error in the file is reported immediately.
    from raftd.daemon import daemon  # noqa: PLC0415

    sys.exit(daemon.run(config))
