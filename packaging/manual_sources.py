"""Prepares the Markdown pages of the manual for Sphinx.

    python packaging/manual_sources.py DIRECTORY

The pages in the repository are plain Markdown. This script copies them to DIRECTORY, and adds what
only the site needs: the navigation, which follows docs/index.md, and the generated references.
"""

from __future__ import annotations

import inspect
import os
import re
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import click
import manpages

from raftctl.cli import root as raftctl
from raftd import client, exit_status
from raftd.cli import cli as raftd

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
PROJECT_PAGES = ("CHANGELOG.md", "SECURITY.md", "ARCHITECTURE.md", "CONTRIBUTING.md")
"""The pages at the top of the repository. The search omits them, because they mention
nearly every term and would hide the guides."""
_LINK = re.compile(r"\[([^]]*)\]\(([^)#:]+)(#[^)]*)?\)")
_GENERATED = re.compile(
    r"^<!-- The site replaces the rest of this page: (\S+) -->.*", re.MULTILINE | re.DOTALL
)


def main(directory: Path) -> None:
    shutil.copytree(DOCS, directory)
    places = {file: directory / file.relative_to(DOCS) for file in DOCS.rglob("*.*")}
    places |= {ROOT / name: directory / name.lower() for name in PROJECT_PAGES}
    for page, place in places.items():
        if page.suffix != ".md":
            continue
        text = relinked(page, places)
        text = _GENERATED.sub(lambda match: "\n\n".join(_REFERENCES[match[1]]()), text)
        if page == DOCS / "index.md":
            text += "".join(navigation(text))
        if page.parent == ROOT:
            text = f"---\nnosearch: true\n---\n{text}"
        place.write_text(text, encoding="utf-8")


def relinked(page: Path, places: dict[Path, Path]) -> str:
    """Return the page with links that work in the site. A link to source code becomes text."""

    def replace(link: re.Match[str]) -> str:
        target = (page.parent / link[2]).resolve()
        if target in places:
            path = os.path.relpath(places[target], places[page].parent)
            return f"[{link[1]}]({path}{link[3] or ''})"
        return link[1] if target.exists() else link[0]  # Sphinx reports the broken link.

    return _LINK.sub(replace, page.read_text(encoding="utf-8"))


def navigation(index: str) -> Iterator[str]:
    """Yield a part of the sidebar for each section of the index, with the pages in its list."""
    for section in index.split("\n## ")[1:]:
        yield f"\n```{{toctree}}\n:hidden:\n:caption: {section.splitlines()[0]}\n\n"
        for title, page in re.findall(r"^- \[(.*?)\]\((.*?)\.md\)", section, re.MULTILINE):
            yield f"{title} <{page}>\n"
        yield "```\n"


def escaped(text: str) -> str:
    """Return plain text as one line of Markdown. Only code in backticks remains markup."""
    line = " ".join(text.split())
    return re.sub(r"(`[^`]*`)|[\\*_<\[&#]|^[-+>:]", lambda match: match[1] or f"\\{match[0]}", line)


def raftctl_reference() -> Iterator[str]:
    yield "## Global options"
    yield from _definitions(manpages.options_of(raftctl, "raftctl", everything=True))
    for title, names in raftctl.sections.items():
        yield f"## {title}"
        yield from _commands(manpages.commands_of(raftctl, "raftctl", names))


def raftd_reference() -> Iterator[str]:
    yield "## Commands"
    yield from _commands(manpages.commands_of(raftd, "raftd"))
    yield "## Exit statuses"
    yield from _definitions((str(int(code)), text) for code, text in exit_status.MEANINGS.items())


def _commands(commands: Iterable[tuple[click.Command, str]]) -> Iterator[str]:
    for command, path in commands:
        yield f"### {path}"
        yield f"```text\n{manpages.usage_of(command, path)}\n```"
        yield from _prose(command.help or "")
        yield from _definitions(manpages.options_of(command, path))
        if examples := manpages.examples_of(command):
            yield f"Examples:\n\n```sh\n{examples}\n```"
        yield from _prose(manpages.notes_of(command))


def _prose(text: str) -> Iterator[str]:
    for paragraph, is_verbatim in manpages.paragraphs_of(text):
        yield f"```text\n{paragraph}\n```" if is_verbatim else escaped(paragraph)


def _definitions(terms: Iterable[tuple[str, str]]) -> Iterator[str]:
    for term, meaning in terms:
        yield f"`{term}`\n: {escaped(meaning)}"


def settings_reference() -> Iterator[str]:
    yield "## General settings"
    for name, value, comment in manpages.node_settings():
        yield f"## `{name}`" if value is None else f"### `{name}`"
        yield escaped(comment).replace(" Default: ", "\n\nDefault: ")
        if value is not None:
            yield f"```toml\n{name.rpartition('.')[2]} = {value}\n```"


def client_reference() -> Iterator[str]:
    titles = ("Blocking API", "Asynchronous API", "Arguments and results", "Exceptions")
    sections: dict[str, list[str]] = {title: [] for title in titles}
    blocking, asynchronous, values, exceptions = sections.values()
    for name in client.__all__:
        kind = getattr(client, name)
        if issubclass(kind, Exception):
            exceptions.append(f".. autoexception:: {name}()\n   :show-inheritance:")
        elif inspect.getmodule(kind) is inspect.getmodule(client.Item):
            values.append(f".. autoclass:: {name}\n   :no-undoc-members:")
        else:
            # Only a client creates leases, locks and watches, so their constructors are internal.
            signature = "" if name.endswith("Client") else "()"
            section = asynchronous if name.startswith("Async") else blocking
            section.append(f".. autoclass:: {name}{signature}")
    yield "```{py:module} raftd.client\n```"
    for title, directives in sections.items():
        yield f"## {title}"
        yield from (f"```{{eval-rst}}\n{directive}\n```" for directive in directives)


_REFERENCES: dict[str, Callable[[], Iterator[str]]] = {
    "raftctl": raftctl_reference,
    "raftd": raftd_reference,
    "settings": settings_reference,
    "client": client_reference,
}

if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
