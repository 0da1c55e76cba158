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
DOCS = HERE.parent / "docs"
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


def commands_of(
    group: click.Group, path: str, names: Collection[str] = ()
) -> Iterator[tuple[click.Command, str]]:
    """Yield the commands under `group` with their full names, and the groups that need a text."""
    context = click.Context(group, info_name=path)
    for name in names or sorted(group.list_commands(context)):
        command = group.get_command(context, name)
        assert command is not None
        own = f"{path} {name}"
        if not isinstance(command, click.Group):
            yield command, own
            continue
        if command.invoke_without_command or notes_of(command):
            yield command, own
        yield from commands_of(command, own)


def usage_of(command: click.Command, path: str) -> str:
    pieces = command.collect_usage_pieces(_context(command, path))
    return " ".join(" ".join([path, *pieces]).replace("[OPTIONS]", "").split())


def examples_of(command: click.Command) -> str:
    """Return the examples of a command. Those of a group only repeat its commands' examples."""
    examples = inspect.cleandoc(getattr(command, "_examples", ""))
    return "" if isinstance(command, click.Group) else examples.strip()


def notes_of(command: click.Command) -> str:
    return getattr(command, "_notes", "")


def options_of(
    command: click.Command, path: str, *, everything: bool = False
) -> Iterator[tuple[str, str]]:
    """Yield each option and its help. Without `everything`, omit those that all commands have."""
    context = _context(command, path)
    for parameter in command.get_params(context):
        record = parameter.get_help_record(context)
        if record is None or isinstance(parameter, click.Argument):
            continue
        is_global = path.startswith("raftctl") and parameter.name in _GLOBAL
        if everything or not (is_global or record[0].endswith("--help")):
            yield record


def paragraphs_of(text: str) -> Iterator[tuple[str, bool]]:
    """Yield each paragraph of click's help, and whether it must keep its line ends (\\b)."""
    for paragraph in filter(None, re.split(r"\n\s*\n", inspect.cleandoc(text))):
        yield paragraph.removeprefix("\b").strip("\n"), paragraph.startswith("\b")


def _commands(group: click.Group, program: str, names: Collection[str] = ()) -> Iterator[str]:
    for command, path in commands_of(group, program, names):
        yield f".SS {escaped(usage_of(command, path))}\n"
        yield from _prose(command.help or "")
        yield from _options(command, path, everything=False)
        if examples := examples_of(command):
            yield f".PP\nExamples:\n.PP\n.RS 4\n.nf\n{escaped(examples)}\n.fi\n.RE\n"
        yield from _prose(notes_of(command))


def _prose(text: str) -> Iterator[str]:
    for paragraph, is_verbatim in paragraphs_of(text):
        lines = escaped(paragraph)
        yield f".PP\n.nf\n{lines}\n.fi\n" if is_verbatim else f".PP\n{lines}\n"


def _options(command: click.Command, path: str, *, everything: bool) -> Iterator[str]:
    for option, meaning in options_of(command, path, everything=everything):
        yield f".TP\n.B {escaped(option)}\n{escaped(meaning)}\n"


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
    for name, value, comment in node_settings():
        yield f".SS {name}\n" if value is None else f".TP\n.B {escaped(f'{name} = {value}')}\n"
        yield escaped(comment).replace(" Default: ", "\n.br\nDefault: ") + "\n"


def node_settings() -> Iterator[tuple[str, str | None, str]]:
    """Yield the name, value and comment of each setting in etc/raftd.toml. A table has no value."""
    prefix, comment = "", list[str]()
    for line in SETTINGS.read_text(encoding="utf-8").splitlines():
        if match := re.fullmatch(r"#\[([a-z]+)\]", line):
            prefix = f"{match[1]}."
            yield f"[{match[1]}]", None, " ".join(comment)
            comment = []
        elif (match := re.fullmatch(r"#([a-z_]+) = (.*)", line)) and comment:
            yield prefix + match[1], match[2], " ".join(comment)
            comment = []
        elif line.startswith("# "):
            comment.append(line.removeprefix("# "))
        elif not line:
            comment = []


# ---- pages of the manual


def _markdown(page: Path, *, as_sections: bool = False) -> Iterator[str]:
    """Yield a page of the manual as roff, without its title and the targets of its links.

    With `as_sections`, omit the introduction, and turn the headings into top-level sections.
    """
    text = re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", page.read_text(encoding="utf-8"))
    body = text[text.index("\n## " if as_sections else "\n") :]
    for block in re.findall(r"```.*?```|\S.*?(?=\n\n|\Z)", body, re.DOTALL):
        lines = block.replace("`", "").strip().splitlines()
        if block.startswith("```"):
            yield ".PP\n.RS 4\n.nf\n{}\n.fi\n.RE\n".format(escaped("\n".join(lines[1:])))
        elif block.startswith("## "):
            title = block[3:]
            yield f".SH {escaped(title.upper())}\n" if as_sections else f".SS {escaped(title)}\n"
        elif block.startswith("- "):
            for item in "\n".join(lines)[2:].split("\n- "):
                yield f".IP \\(bu 2\n{escaped(' '.join(item.split()))}\n"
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
    "UNIT_FILE": lambda: _markdown(DOCS / "reference/unit-file.md"),
    "DATA_DIRECTORY": lambda: _markdown(DOCS / "reference/data-directory.md", as_sections=True),
}

if __name__ == "__main__":
    main(Path(sys.argv[1]))
