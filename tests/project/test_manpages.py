"""The manual pages, which are made from the code, are complete, and man(1) can show them."""

from __future__ import annotations

import importlib.util
import re
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest

from raftctl.cli import root as raftctl
from raftd.cli import cli as raftd
from raftd.config.config import TABLES
from raftd.exit_status import ExitStatus
from raftd.ha.base.exit_codes import MEANINGS
from raftd.ha.local import settings as unit_settings
from raftd.journal.events import MESSAGE_IDS
from raftd.varlink.protocol import INTERFACES, SERVICE
from tests.support.paths import REPOSITORY

PACKAGING = REPOSITORY / "packaging"
PAGES = ("raftctl.1", "raftd.8", "raftd.toml.5", "raftd-unit.toml.5")


@pytest.fixture(scope="module")
def pages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """In a process of its own: click would keep the help options, without -h, for later tests."""
    directory = tmp_path_factory.mktemp("man")
    subprocess.run([sys.executable, PACKAGING / "manpages.py", directory], check=True)
    return directory


def text(pages: Path, name: str) -> str:
    """Return the page's text without roff's escapes for dashes and quotes."""
    return (pages / name).read_text().replace("\\-", "-").replace("\\(dq", '"')


@pytest.mark.system
def test_the_pages_have_no_unfilled_names(pages: Path) -> None:
    assert sorted(path.name for path in pages.iterdir()) == sorted(PAGES)
    for name in PAGES:
        assert not re.search(r"@[A-Z_]+@", text(pages, name)), name


@pytest.mark.parametrize(("page", "group"), [("raftctl.1", raftctl), ("raftd.8", raftd)])
def test_the_pages_have_each_command_and_option(pages: Path, page: str, group: click.Group) -> None:
    shown = text(pages, page)

    def look(command: click.Command, path: str) -> None:
        if isinstance(command, click.Group):
            context = click.Context(command)
            for name in command.list_commands(context):
                found = command.get_command(context, name)
                assert found is not None
                look(found, f"{path} {name}")
            return
        assert re.search(rf"^\.SS {path}( |$)", shown, re.MULTILINE), path
        section = shown.split(f".SS {path}")[1].split("\n.SS ")[0]
        for option in command.params:
            if isinstance(option, click.Option) and option.name not in _GLOBAL:
                assert option.opts[0] in section, (path, option.opts)

    look(group, page.partition(".")[0])


_GLOBAL = {"node", "socket", "output", "timeout"}


def test_the_page_groups_the_commands_as_the_help_does(pages: Path) -> None:
    sections = dict(each.split("\n", 1) for each in text(pages, "raftctl.1").split("\n.SH "))
    for title, names in raftctl.sections.items():
        listed = re.findall(r"(?m)^\.SS raftctl (\w+)", sections[f"COMMANDS: {title.upper()}"])
        assert list(dict.fromkeys(listed)) == list(names)


@pytest.mark.system
def test_the_pages_have_each_setting(pages: Path) -> None:
    shown = text(pages, "raftd.toml.5")
    for header, table in TABLES.items():
        for key in table:
            name = f"{header}.{key}" if header else key
            assert re.search(rf"^\.B {name} = \S", shown, re.MULTILINE), name


def test_the_pages_have_each_exit_status(pages: Path) -> None:
    for page, statuses in (("raftctl.1", MEANINGS), ("raftd.8", ExitStatus)):
        section = text(pages, page).split(".SH EXIT STATUS")[1].split(".SH ")[0]
        assert re.findall(r"^\.B (\d+)$", section, re.MULTILINE) == [str(int(n)) for n in statuses]


def test_the_pages_have_each_variable_of_the_help(pages: Path) -> None:
    section = text(pages, "raftd.8").split(".SH ENVIRONMENT")[1].split(".SH ")[0]
    variables = re.findall(r"^  (RAFTD_[A-Z_]+) ", raftd.epilog or "", re.MULTILINE)
    assert variables
    assert set(variables) <= set(re.findall(r"^\.B (RAFTD_[A-Z_]+)$", section, re.MULTILINE))


def test_the_pages_have_each_interface_of_the_socket(pages: Path) -> None:
    assert all(name in text(pages, "raftd.8") for name in INTERFACES if name != SERVICE)


def test_the_pages_have_each_event(pages: Path) -> None:
    shown = text(pages, "raftd.8")
    assert all(message_id in shown for message_id in MESSAGE_IDS.values())


@pytest.mark.parametrize("page", PAGES)
def test_groff_prints_no_warnings(pages: Path, page: str) -> None:
    groff = shutil.which("groff") or pytest.skip("there is no groff")
    done = subprocess.run(
        [groff, "-man", "-Tutf8", "-ww", "-Z", pages / page], capture_output=True, check=True
    )
    assert done.stderr.decode() == ""


@pytest.mark.system
@pytest.mark.parametrize("page", PAGES)
def test_a_page_fits_80_columns_and_no_word_is_broken(pages: Path, page: str) -> None:
    groff = shutil.which("groff") or pytest.skip("there is no groff")
    command = [groff, "-man", "-Tascii", "-P-c", "-rLL=78n", str(pages / page)]
    shown = subprocess.run(command, capture_output=True, check=True).stdout.decode()
    lines = re.sub(r".\x08", "", shown).splitlines()
    assert [line for line in lines if len(line) > 80] == []
    assert [line for line in lines if re.search(r"\w-$", line)] == []


@pytest.mark.parametrize("page", PAGES)
def test_no_line_of_an_example_is_repeated(pages: Path, page: str) -> None:
    blocks = re.findall(r"^\.nf\n(.*?)^\.fi$", text(pages, page), re.MULTILINE | re.DOTALL)
    lines = "".join(blocks).splitlines()
    assert lines
    assert len(set(lines)) == len(lines)


def test_text_is_escaped_for_roff(pages: Path) -> None:
    spec = importlib.util.spec_from_file_location("manpages", PACKAGING / "manpages.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    assert module.escaped(".SH x\n'y \\z -1") == "\\&.SH x\n\\&'y \\ez \\-1"


def test_the_page_of_a_units_file_has_each_setting(pages: Path) -> None:
    listed = re.findall(r"^\.TP\n\.B (\w+)$", text(pages, "raftd-unit.toml.5"), re.MULTILINE)
    assert sorted(listed) == sorted(unit_settings.ALL)
