"""Prints errors and warnings to standard error, with a priority prefix if that is the journal."""

from __future__ import annotations

import logging
import sys
from typing import NoReturn

import click

from raftd.exit_status import ExitStatus
from raftd.journal import levels


def error(message: str) -> None:
    _say(logging.ERROR, f"error: {message}")


def fail(message: str, status: ExitStatus) -> NoReturn:
    """Print an error and exit with `status`."""
    error(message)
    sys.exit(status)


def warning(message: str) -> None:
    _say(logging.WARNING, f"warning: {message}")


def _say(level: int, message: str) -> None:
    click.echo(f"{levels.priority(level)}{message}", err=True)
