"""The raftctl and raftd commands that messages and help texts quote are valid."""

from __future__ import annotations

import ast
from collections.abc import Iterator

import click
import pytest

from tests.support.paths import REPOSITORY
from tests.support.suggested_commands import PROGRAMS, parse, quoted_in, steps_of

PLACEHOLDER = "COMMAND"
"""Stands for the fields of f-strings. Help texts use the same word for any subcommand."""


def strings_in(node: ast.AST) -> Iterator[str]:
    """Yield each string literal, with PLACEHOLDER for the fields of an f-string."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(
            str(part.value) if isinstance(part, ast.Constant) else PLACEHOLDER
            for part in node.values
        )
    elif isinstance(node, ast.Constant):
        yield str(node.value)
    else:
        for child in ast.iter_child_nodes(node):
            yield from strings_in(child)


def quoted_commands(package: str) -> Iterator[list[str]]:
    for file in (REPOSITORY / package).rglob("*.py"):
        for message in strings_in(ast.parse(file.read_text())):
            for script in quoted_in(message):
                yield from steps_of(script)


@pytest.mark.parametrize("package", ["raftd", "raftctl"])
@pytest.mark.long
def test_each_quoted_command_parses(package: str) -> None:
    commands = [words for words in quoted_commands(package) if words[0] in PROGRAMS]
    errors = []
    for words in commands:
        try:
            parse(words, is_complete=False)
        except click.UsageError as error:
            if PLACEHOLDER not in error.message:  # A field can hold a subcommand or options.
                errors.append(f"{' '.join(words)}: {error.message}")
    assert len(commands) > 100
    assert errors == []


@pytest.mark.parametrize(
    "script",
    [
        "raftctl member-list",
        "raftctl members remove",
        "raftctl kv",
        "raftctl status --timeout",
        "raftctl drain && sudo raftctl restart --now",
        "runuser -u raftd -- raftd inspect one two",
    ],
)
def test_an_invalid_command_does_not_parse(script: str) -> None:
    with pytest.raises(click.UsageError):
        parse(steps_of(script)[-1], is_complete=True)
