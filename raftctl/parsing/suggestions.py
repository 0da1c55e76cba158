"""Suggests what a user meant by a command or an option that does not exist."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches
from itertools import takewhile

_EQUIVALENTS = {
    "get": "kv get",
    "put": "kv put",
    "set": "kv put",
    "del": "kv delete",
    "delete": "kv delete",
    "rm": "kv delete",
    "ls": "kv range",
    "list": "kv range",
    "range": "kv range",
    "watch": "kv watch",
    "tail": "log tail",
    "logs": "log tail",
    "add": "members add",
    "remove": "members remove",
    "nodes": "members",
    "peers": "members",
    "transfer": "leader transfer",
    "failover": "leader transfer",
    "switchover": "leader transfer",
    "backup": "snapshot save",
    "save": "snapshot save",
    "restore": "snapshot restore",
    "health": "status --check",
    "check": "status --check",
    "endpoint": "status",
    "endpoint health": "status --check",
    "silence": "mute",
    "top": "status",
    "members ls": "members list",
    "members rm": "members remove",
    "snapshot ls": "snapshot list",
}
"""Maps commands of etcdctl, consul, patronictl and shells to their raftctl equivalents. Within a
command group, only that group's commands are suggested."""
_OPTIONS = {
    "--json": "-o json",
    "--write-out": "--output",
    "kv get --prefix": "raftctl kv range PREFIX",
}
"""Maps options of other programs to their equivalents, for all commands or for one command."""


def no_command(path: str, words: Sequence[str], commands: Sequence[str]) -> str:
    """Return the error for an unknown command of `path` (e.g. "raftctl kv"), with a suggestion.

    `words` are the command's name and its arguments."""
    program, _, group = path.partition(" ")
    name = words[0]
    if name == "help":
        topic = takewhile(lambda word: not word.startswith("-"), words[1:])
        meant = " ".join([*group.split(), *topic, "--help"])
    else:
        meant = _equivalent(group, words) or _similar(group, name, commands)
    return f"Unknown command '{name}'{_hint(f'{program} {meant}' if meant else '')}"


def _equivalent(group: str, words: Sequence[str]) -> str:
    """Return the command of `group` that does what `words` do in another program, or ""."""
    name = words[0]
    if name == "get" and "--prefix" in words and group == "":
        return "kv range"
    first_two = " ".join([*group.split(), *words][:2])
    meant = _EQUIVALENTS.get(first_two) or _EQUIVALENTS.get(name, "")
    return meant if not group or meant.startswith(f"{group} ") else ""


def _similar(group: str, name: str, commands: Sequence[str]) -> str:
    """Return the command of `group` that `name` abbreviates or misspells, or ""."""
    begun = [command for command in commands if command.startswith(name)]
    close = begun or get_close_matches(name, commands, n=1)
    return f"{group} {close[0]}".strip() if close else ""


def no_option(path: str, name: str, options: Sequence[str]) -> str:
    """Return the error for an unknown option of `path` (e.g. "raftctl kv get"), with a suggestion.

    Leading dashes are ignored in the comparison; otherwise --ttl would resemble --output."""
    command = path.partition(" ")[2]
    meant = _OPTIONS.get(f"{command} {name}") or _OPTIONS.get(name, "")
    bare = {option.lstrip("-"): option for option in options}
    if not meant and (close := get_close_matches(name.lstrip("-"), bare, n=1)):
        meant = bare[close[0]]
    return f"Unknown option '{name}'{_hint(meant)}"


def no_code(name: str, codes: Sequence[str]) -> str:
    """Return the error for an unknown finding code, with a suggestion."""
    close = get_close_matches(name.lower(), codes, n=1)
    hint = _hint(close[0]) if close else ": `raftctl doctor` shows the code of each finding."
    return f"Unknown finding code '{name}'{hint}"


def _hint(meant: str) -> str:
    return f"; did you mean `{meant}`?" if meant else "."
