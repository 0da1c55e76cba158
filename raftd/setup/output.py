"""The output of `raftd init` and `raftd join`: the `-o json` option, and join tokens."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from contextlib import redirect_stdout

import click

from raftd.setup.failures import exit_statuses
from raftd.wire import address, joining

OUTPUT = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"], case_sensitive=False),
    default="table",
    help="The output format: text (default), or one JSON object. With json, the text goes to "
    "standard error.",
)


def report(output: str, command: Callable[[], Mapping[str, object]]) -> None:
    """Run `command`. For JSON output, send its text to stderr and print its result as JSON."""
    with exit_statuses(), redirect_stdout(sys.stderr if output == "json" else sys.stdout):
        result = command()
    if output == "json":
        click.echo(json.dumps(result))


def say_tokens(tokens: Mapping[str, str]) -> None:
    for name, token in sorted(tokens.items()):
        host = address.parse(joining.read_token(token).address).host
        click.echo(f"\nOn {host}, run `raftd join` and paste this token for {name}:\n\n{token}")
    if tokens:
        click.echo(
            "\nEach token can be used once and expires in one hour. Keep it secret: anyone who"
            "\nhas it can join the cluster. `raftctl members token NAME` prints a new token."
        )
