"""Reads the properties of units with `systemctl show`.

The functions that query systemd block, and raise ProgramFailed. The agent must not block, so it
passes `arguments` to its own `Systemctl`, and the output to `parse`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raftd.ha.base import programs

Properties = dict[str, str]
"""The properties of one unit by name. Each property that was asked for is present, and is empty if
systemd has omitted it. The values of a repeated property, such as ExecStart, are on separate lines.
"""


def value(unit: str, name: str, *, timeout_s: float = programs.QUERY_S) -> str:
    """Return one property of a unit."""
    return show(unit, [name], timeout_s=timeout_s)[name]


def show(
    unit: str,
    names: Sequence[str],
    *,
    timeout_s: float = programs.QUERY_S,
    environment: Mapping[str, str] | None = None,
) -> Properties:
    """Return several properties of a unit."""
    words = arguments([unit], names)
    output = programs.run("systemctl", *words, timeout_s=timeout_s, environment=environment)
    return parse(output, names)


def show_each(
    patterns: Sequence[str],
    names: Sequence[str],
    *options: str,
    timeout_s: float = programs.QUERY_S,
) -> list[Properties]:
    """Return the properties of several units. A pattern stands for the loaded units that match it,
    and `options` such as --state select among those."""
    output = programs.run("systemctl", *arguments(patterns, names, *options), timeout_s=timeout_s)
    return parse_each(output, names) if output.strip() else []


def arguments(units: Sequence[str], names: Sequence[str], *options: str) -> tuple[str, ...]:
    """Return the arguments of systemctl that query these properties of these units."""
    return ("show", *options, f"--property={','.join(names)}", "--", *units)


def parse_each(output: str, names: Sequence[str]) -> list[Properties]:
    """Parse the output for several units, which empty lines separate."""
    return [parse(block, names) for block in output.strip().split("\n\n")]


def parse(output: str, names: Sequence[str]) -> Properties:
    """Parse the NAME=VALUE lines of one unit."""
    lines: dict[str, list[str]] = {name: [] for name in names}
    last_name = ""
    for line in output.splitlines():
        name, separator, text = line.partition("=")
        if separator and name in lines:
            lines[name].append(text)
            last_name = name
        elif last_name.startswith("Exec"):  # A command line can contain line breaks.
            lines[last_name].append(line)
    return {name: "\n".join(texts) for name, texts in lines.items()}
