"""Suggests what a user meant by a command or an option that does not exist."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches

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
    "silence": "mute",
    "top": "status",
    "members ls": "members list",
    "members rm": "members remove",
    "snapshot ls": "snapshot list",
}
"""Maps commands of etcdctl, consul, patronictl and shells to their raftctl equivalents. Within a
command group, only that group's commands are suggested."""


def no_command(path: str, name: str, commands: Sequence[str]) -> str:
    """Return the error for an unknown command of `path` (e.g. "raftctl kv"), with a suggestion."""
    program, _, group = path.partition(" ")
    begun = [command for command in commands if command.startswith(name)]
    meant = _EQUIVALENTS.get(f"{group} {name}".strip()) or _EQUIVALENTS.get(name, "")
    if group and not meant.startswith(f"{group} "):
        meant = ""
    if not meant and (close := begun or get_close_matches(name, commands, n=1)):
        meant = f"{group} {close[0]}".strip()
    return f"Unknown command '{name}'{_hint(f'{program} {meant}' if meant else '')}"


def no_option(name: str, options: Sequence[str]) -> str:
    """Return the error for an unknown option, with a suggestion.

    Leading dashes are ignored in the comparison; otherwise --ttl would resemble --output."""
    bare = {option.lstrip("-"): option for option in options}
    close = get_close_matches(name.lstrip("-"), bare, n=1)
    return f"Unknown option '{name}'{_hint(bare[close[0]] if close else '')}"


def no_code(name: str, codes: Sequence[str]) -> str:
    """Return the error for an unknown finding code, with a suggestion."""
    close = get_close_matches(name.lower(), codes, n=1)
    hint = _hint(close[0]) if close else ": `raftctl doctor` shows the code of each finding."
    return f"Unknown finding code '{name}'{hint}"


def _hint(meant: str) -> str:
    return f"; did you mean `{meant}`?" if meant else "."
