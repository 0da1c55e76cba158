"""Every command has help that fits into 80 columns, with examples that work."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from functools import reduce

import click
import pytest

from raftctl.cli import root
from tests.raftctl.conftest import Raftctl


def _commands(command: click.Command, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    yield path
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            found = command.get_command(context, name)
            assert found is not None
            yield from _commands(found, (*path, name))


_ALL = list(_commands(root, ()))
_OTHER_PROGRAMS = ("sqlite3 ", "systemctl ")
_USE_THIS_HOST = {
    "clients",
    "init",
    "metrics",
    "once",
    "reboot",
    "restart",
    "setup",
    "snapshot",
    "state",
    "version",
}
"""Some examples of these commands read or change files of this host."""
_OF_THE_NODE = [path for path in _ALL if _USE_THIS_HOST.isdisjoint(path[:1])]


@pytest.mark.parametrize("path", _ALL, ids=" ".join)
def test_each_command_has_help(raftctl: Raftctl, path: tuple[str, ...]) -> None:
    short, long = raftctl(*path, "-h"), raftctl(*path, "--help", columns=200)
    assert short == long
    assert short.code == 0
    assert max(len(line) for line in short.text.splitlines()) <= 80
    assert "-o, --output [table|json]" in short.text
    listed = re.search(r"^Commands:\n(.*?)\n\n", short.text, re.MULTILINE | re.DOTALL)
    assert listed is None or "..." not in listed[1], "a summary is cut"


def test_the_help_lists_each_command_once_below_its_task(raftctl: Raftctl) -> None:
    sections = dict(re.findall(r"(?m)^(\w.*):\n((?:  .*\n)+)", raftctl("--help").text))
    rows = [row for title in root.sections for row in sections[title].splitlines()]
    assert [(row.split()[0],) for row in rows] == [path for path in _ALL if len(path) == 1]
    assert not any(row.endswith("...") for row in rows), "a summary is cut"
    assert "  drain " in sections["Host maintenance"]
    assert "`raftd init`" in sections["Cluster administration"]


def test_the_help_ends_with_the_commands_and_a_few_examples(raftctl: Raftctl) -> None:
    text = raftctl("--help").text
    titles = re.findall(r"(?m)^(\w.*):$", text)
    assert titles == ["Options", "Global options", *root.sections, "Examples"]
    end = text.partition("Examples:\n")[2].splitlines()
    assert len(end) <= 8
    assert "`man raftctl`" in end[-1]


def _examples(raftctl: Raftctl, path: tuple[str, ...]) -> list[list[str]]:
    """The words after `raftctl` in each line of the examples, up to a pipe or a remark."""
    section = raftctl(*path, "-h").text.partition("Examples:\n")[2].partition("\n\n")[0]
    lines = [line.strip() for line in section.splitlines()]
    ours = [line for line in lines if not line.startswith(_OTHER_PROGRAMS)]
    calls = [re.fullmatch(r"(?:.* \| )?raftctl (.*)", line) for line in ours]
    assert all(calls), ours
    commands = [re.split(r" {2,}| [|>] | \|\| ", call[1])[0] for call in calls]
    return [shlex.split(re.sub(r"\$\(.*?\)", "output", command)) for command in commands]


@pytest.mark.parametrize("path", _ALL, ids=" ".join)
def test_each_example_is_understood(raftctl: Raftctl, path, monkeypatch) -> None:
    """No command runs here: some would set this host up, or reboot it."""
    examples, reached = _examples(raftctl, path), []
    for each in _ALL[1:]:
        command = reduce(lambda group, name: group.get_command(None, name), each, root)
        monkeypatch.setattr(command, "callback", lambda **_: reached.append(True))
    for words in examples:
        reached.clear()
        result = raftctl(*words)
        assert (result.code, result.err, bool(reached)) == (0, "", True), words


@pytest.mark.system
@pytest.mark.parametrize("path", _OF_THE_NODE, ids=" ".join)
def test_examples_get_as_far_as_the_node(raftctl: Raftctl, path: tuple[str, ...]) -> None:
    for words in _examples(raftctl, path):
        result = raftctl("--socket", "/nonexistent/raftd.sock", *words)
        if {"--file", "revoke", "changes.json"} & set(words):
            allowed = {1, 3}
        else:
            allowed = {2} if {"status", "--check"} <= set(words) else {3}
        assert result.code in allowed, (words, result.err)
