"""Generates the manual pages from the commands, the settings and the templates in packaging/man.

    python3 packaging/manpages.py DIRECTORY

This writes raftd.8, raftctl.1, raftd.toml.5 and raftd-unit.toml.5. A line @NAME@ in a template is
replaced by options, commands, exit statuses or settings, which come from the code or the manual.
"""

from __future__ import annotations

import inspect
import os
import re
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

import click

from raftctl import cli as raftctl_cli
from raftd import __version__, exit_status
from raftd import cli as raftd_cli
from raftd.ha.base import exit_codes
from raftd.journal import events as journal

HERE = Path(__file__).parent
SETTINGS = HERE.parent / "etc" / "raftd.toml"
UNIT_FILE = HERE.parent / "docs" / "reference/unit-file.md"
_GLOBAL = {"node", "socket", "output", "timeout"}
_PART = re.compile(r"^@([A-Z_]+)@\n", re.MULTILINE)


def main(directory: Path) -> None:
    for source in sorted((HERE / "man").glob("*.in")):
        (directory / source.stem).write_text(page(source.read_text()), encoding="utf-8")


def page(text: str) -> str:
    """Return `text` with each @NAME@ replaced."""
    for name, value in (("VERSION", __version__), ("DATE", date())):
        text = text.replace(f"@{name}@", value)
    return _PART.sub(lambda match: "".join(_PARTS[match[1]]()), text)


def date() -> str:
    """Return the release's date (SOURCE_DATE_EPOCH), so that a source always gives the same
    pages."""
    moment = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH", time.time())))
    return time.strftime("%Y-%m-%d", moment)


def escaped(text: str) -> str:
    """Escape `text` for roff, so that it is printed literally, with dashes that can be copied."""
    text = text.replace("\\", "\\e").replace("-", "\\-").replace('"', "\\(dq")
    return re.sub(r"^(?=[.'])", r"\\&", text, flags=re.MULTILINE)


# ---- commands


def raftctl_commands() -> Iterator[str]:
    for title, names in raftctl_cli.root.sections.items():
        yield f".SH COMMANDS: {escaped(title.upper())}\n"
        yield from _commands(raftctl_cli.root, "raftctl", names)


def raftd_commands() -> Iterator[str]:
    yield from _commands(raftd_cli.cli, "raftd")


def raftctl_options() -> Iterator[str]:
    yield from _options(raftctl_cli.root, "raftctl", everything=True)


def _context(command: click.Command, path: str) -> click.Context:
    """Return a context with both help options. A command caches the names of its first context."""
    return click.Context(command, info_name=path, help_option_names=["-h", "--help"])


def _commands(group: click.Group, path: str, names: Collection[str] = ()) -> Iterator[str]:
    context = click.Context(group, info_name=path)
    for name in names or sorted(group.list_commands(context)):
        command = group.get_command(context, name)
        assert command is not None
        own = f"{path} {name}"
        if not isinstance(command, click.Group) or command.invoke_without_command:
            yield from _command(command, own)
        if isinstance(command, click.Group):
            yield from _commands(command, own)


def _command(command: click.Command, path: str) -> Iterator[str]:
    context = _context(command, path)
    usage = " ".join(command.collect_usage_pieces(context)).replace("[OPTIONS]", "")
    yield f".SS {escaped(f'{path} {usage}'.strip())}\n"
    yield from _prose(command.help or "")
    yield from _options(command, path, everything=False)
    examples = inspect.cleandoc(getattr(command, "_examples", ""))
    if examples.strip() and not isinstance(command, click.Group):  # a group's commands have them
        yield f".PP\nExamples:\n.PP\n.RS 4\n.nf\n{escaped(examples.strip())}\n.fi\n.RE\n"
    notes = getattr(command, "_notes", "")
    if notes:
        yield from _prose(notes)


def _prose(text: str) -> Iterator[str]:
    """Format click's help. A paragraph that begins with \\b keeps its line ends."""
    for paragraph in re.split(r"\n\s*\n", inspect.cleandoc(text)):
        if paragraph.startswith("\b"):
            lines = paragraph.removeprefix("\b").strip("\n")
            yield f".PP\n.nf\n{escaped(lines)}\n.fi\n"
        else:
            yield f".PP\n{escaped(paragraph)}\n"


def _options(command: click.Command, path: str, *, everything: bool) -> Iterator[str]:
    context = _context(command, path)
    for parameter in command.get_params(context):
        record = parameter.get_help_record(context)
        if record is None or isinstance(parameter, click.Argument):
            continue
        if not everything and (parameter.name in _GLOBAL or record[0].endswith("--help")):
            continue
        yield f".TP\n.B {escaped(record[0])}\n{escaped(record[1])}\n"


# ---- exit statuses


def raftctl_statuses() -> Iterator[str]:
    for code, meaning in exit_codes.MEANINGS.items():
        yield f".TP\n.B {int(code)}\n{escaped(meaning)}\n"


def raftd_statuses() -> Iterator[str]:
    for status, meaning in exit_status.MEANINGS.items():
        yield f".TP\n.B {int(status)}\n{escaped(meaning)}\n"


# ---- events


def events() -> Iterator[str]:
    for event, message_id in journal.MESSAGE_IDS.items():
        yield f".RS\n.TP\n.B {message_id}\n{escaped(event.replace('-', ' '))}\n.RE\n"


# ---- settings


def settings() -> Iterator[str]:
    """Yield the comment, line and table of each setting in etc/raftd.toml."""
    prefix, comment = "", list[str]()
    for line in SETTINGS.read_text(encoding="utf-8").splitlines():
        if match := re.fullmatch(r"#\[([a-z]+)\]", line):
            prefix = f"{match[1]}."
            yield f".SS [{match[1]}]\n{escaped(' '.join(comment))}\n"
            comment = []
        elif (match := re.fullmatch(r"#([a-z_]+) = (.*)", line)) and comment:
            name, value = match.groups()
            yield f".TP\n.B {escaped(f'{prefix}{name} = {value}')}\n"
            yield escaped(" ".join(comment)).replace(" Default: ", "\n.br\nDefault: ") + "\n"
            comment = []
        elif line.startswith("# "):
            comment.append(line.removeprefix("# "))
        elif not line:
            comment = []


def unit_file() -> Iterator[str]:
    """Yield docs/reference/unit-file.md as roff, without its title and the targets of its links."""
    text = re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", UNIT_FILE.read_text(encoding="utf-8"))
    for block in re.findall(r"```.*?```|\S.*?(?=\n\n|\Z)", text, re.DOTALL)[1:]:
        lines = block.replace("`", "").strip().splitlines()
        if block.startswith("```"):
            yield ".PP\n.RS 4\n.nf\n{}\n.fi\n.RE\n".format(escaped("\n".join(lines[1:])))
        elif block.startswith("## "):
            yield f".SS {escaped(block[3:])}\n"
        elif block.startswith("|"):
            for row in lines[2:]:
                name, default, meaning = (escaped(each.strip()) for each in row.split("|")[1:4])
                yield f".TP\n.B {name}\n{meaning}.\n"
                yield f".br\nDefault: {default}.\n" if default else ""
        else:
            yield from _prose("\n".join(lines))


_PARTS: dict[str, Callable[[], Iterator[str]]] = {
    "RAFTCTL_COMMANDS": raftctl_commands,
    "RAFTCTL_OPTIONS": raftctl_options,
    "RAFTCTL_STATUSES": raftctl_statuses,
    "RAFTD_COMMANDS": raftd_commands,
    "RAFTD_STATUSES": raftd_statuses,
    "EVENTS": events,
    "SETTINGS": settings,
    "UNIT_FILE": unit_file,
}

if __name__ == "__main__":
    main(Path(sys.argv[1]))
