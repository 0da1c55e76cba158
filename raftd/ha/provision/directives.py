"""`Directive`: a line of a unit file or drop-in that `raftctl units add` generates.

Such a file has only a [Unit] section, with one value on each line. `parse` and `render` convert
between its text and a list of directives. They do not support the rest of systemd's syntax.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

AFTER = "After"
DESCRIPTION = "Description"
REQUIRES = "Requires"
REQUIRES_MOUNTS_FOR = "RequiresMountsFor"
WANTS = "Wants"


class Directive(NamedTuple):
    """The line KEY=VALUE."""

    key: str
    value: str


def parse(text: str) -> list[Directive]:
    """Return the directives of a generated file, in their order."""
    directives = []
    for line in text.split("\n"):
        key, _, value = line.partition("=")
        if value:
            directives.append(Directive(key, value))
    return directives


def render(directives: Sequence[Directive]) -> str:
    """Return the text of a file with these directives, or an empty string if there are none."""
    if not directives:
        return ""
    lines = [f"{key}={value}\n" for key, value in directives]
    return "[Unit]\n" + "".join(lines)


def started_units(directives: Iterable[Directive]) -> list[str]:
    """Return the units that the directives start through Requires= or Wants=."""
    return [value for key, value in directives if key in {REQUIRES, WANTS}]


def mount_points(directives: Iterable[Directive]) -> list[str]:
    """Return the directories that the directives need through RequiresMountsFor=."""
    return [value for key, value in directives if key == REQUIRES_MOUNTS_FOR]
