"""Checks the syntax of the raftctl and raftd commands that messages suggest. Nothing is run."""

from __future__ import annotations

import re
import shlex

import click

from raftctl.cli import root as raftctl
from raftd.cli import cli as raftd

PROGRAMS: dict[str, click.Command] = {"raftctl": raftctl, "raftd": raftd}
_OPERATORS = {"&&", "||", ";", "|", "<", ">"}


def quoted_in(message: str) -> list[str]:
    """Return the shell commands in backticks that mention one of our programs."""
    quotations = re.findall(r"`([^`]+)`", message)
    return [text for text in quotations if re.search(r"\braft(d|ctl) ", text)]


def steps_of(script: str) -> list[list[str]]:
    """Return the words of each simple command in a shell script, without sudo and runuser."""
    script = re.sub(r"\b(sudo( -u \S+)?|runuser -u \S+ --) ", "", script)
    lexer = shlex.shlex(script, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    steps: list[list[str]] = [[]]
    for word in lexer:
        if word in _OPERATORS:
            steps.append([])
        else:
            steps[-1].append(word)
    return [words for words in steps if words]


def parse(words: list[str], *, is_complete: bool) -> None:
    """Raise click.UsageError unless the program has this command, options and number of arguments.

    A sentence can refer to a command or an option without its arguments. Those are required only
    if `is_complete`. Values are not checked, because they can be files on another host."""
    command = PROGRAMS[words[0]]
    context = click.Context(command, **command.context_settings)
    arguments = words[1:]
    while True:
        try:
            values, rest, _ = command.make_parser(context).parse_args(arguments)
        except click.BadOptionUsage as error:
            if is_complete or error.option_name != words[-1]:
                raise
            return
        if not rest or not isinstance(command, click.Group):
            break
        _, subcommand, arguments = command.resolve_command(context, rest)
        assert subcommand is not None
        command = subcommand
        context = click.Context(command, context, **command.context_settings)
    if rest:
        raise click.UsageError(f"unexpected arguments: {shlex.join(rest)}")
    if is_complete and values.get("help") is not True:
        _require_arguments(command, values)


def _require_arguments(command: click.Command, values: dict[str, object]) -> None:
    if isinstance(command, click.Group) and not command.invoke_without_command:
        raise click.UsageError("the subcommand is missing")
    for parameter in command.params:
        value = values.get(parameter.name or "")
        is_given = isinstance(value, str | tuple | list) and len(value) > 0
        if parameter.required and not is_given:
            raise click.UsageError(f"{parameter.human_readable_name} is missing")
