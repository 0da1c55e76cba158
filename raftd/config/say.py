"""Prints errors and warnings to standard error, with a priority prefix if that is the journal."""

from __future__ import annotations

import logging
import sys
from typing import NoReturn

import click

from raftd.exit_status import ExitStatus
from raftd.journal import levels


def error(sentence: str) -> None:
    _say(logging.ERROR, f"error: {sentence}")


def fail(sentence: str, status: ExitStatus) -> NoReturn:
    """Print an error and exit with `status`."""
    error(sentence)
    sys.exit(status)


def warning(sentence: str) -> None:
    _say(logging.WARNING, f"warning: {sentence}")


def _say(level: int, sentence: str) -> None:
    click.echo(f"{levels.priority(level)}{sentence}", err=True)
