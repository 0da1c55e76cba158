"""Checks README.md and docs/: their links, their commands, and the output of their examples.

In a block ```console, lines that begin with `$ ` are run, page after page, with one cluster on this
host. The lines after them are the output; `...` stands for any further lines. Times, sizes, ids and
the name of an elected leader may differ. A block ```python is the file that the next command runs.
Lines that begin with `# ` need root or other hosts and are not run.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftctl.cli import root as raftctl
from raftd.cli import cli as raftd
from raftd.ha.base.exit_codes import ExitCode
from raftd.workloads import keys
from tests.project.manual import BLOCK, PAGES, README, TUTORIAL, blocks
from tests.support.in_memory import in_memory
from tests.support.paths import REPOSITORY
from tests.support.shown import is_as_shown
from tests.support.stalls.meter import METER
from tests.support.waiting import PATIENCE_S, wait_until

DOCS = REPOSITORY / "docs"
FOR_DEVELOPERS = [
    REPOSITORY / f"{name}.md" for name in ("ARCHITECTURE", "CONTRIBUTING", "CHANGELOG", "SECURITY")
]
SOCKET = "raftd-demo/node1/raftd.sock"
PROGRAM = re.compile(r"python3 (\w+\.py)")
READING = ("raftctl status", "raftctl members", "raftctl kv get", "raftctl locks", "raftctl jobs")
READING += ("raftctl doctor", "timeout 3 python3")
"""These may be repeated, because it can take a moment until they show the expected output."""


def examples(page: Path) -> Iterator[tuple[str, str]]:
    """Yield the commands that any user can run, and their expected output."""
    for text in blocks(page, "console"):
        yield from commands_in(text)


def commands_in(text: str) -> list[tuple[str, str]]:
    return re.findall(r"^ *\$ (.*)\n((?: *(?![$#] ).*\n)*)", text, re.MULTILINE)


def run(home: Path, command: str) -> subprocess.CompletedProcess[str]:
    """Run a command as in a terminal in the directory `home`."""
    environment = {
        **os.environ,
        "HOME": str(home),
        "PATH": f"{home}/.venv/bin:{os.environ['PATH']}",
        "RAFTD_SOCKET": str(home / SOCKET),
    }
    return subprocess.run(
        ["bash", "-c", command],
        cwd=home,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """The home directory of a user who has started the tutorial's cluster."""
    start = next(command for command, _ in examples(TUTORIAL) if "raftd cluster" in command)
    with tempfile.TemporaryDirectory(prefix="raftd-docs-", dir=in_memory()) as name:
        home = Path(name)
        (home / ".venv").symlink_to(sys.prefix)
        with (home / "log").open("wb") as log:
            cluster = subprocess.Popen(
                ["bash", "-c", f"exec {start}"],
                cwd=home,
                env={**os.environ, "HOME": name},
                stdout=log,
                stderr=log,
            )
        try:
            wait_until(lambda: "any one" in run(home, "raftctl status").stdout, "the cluster works")
            yield home
        finally:
            cluster.send_signal(signal.SIGINT)
            cluster.wait()


@pytest.mark.system
@pytest.mark.xdist_group("docs")  # one cluster for all pages
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_examples_print_what_they_show(page: Path, home: Path) -> None:
    exports = program = ""
    for kind, text in BLOCK.findall(page.read_text()):
        if kind == "python":
            program = text.replace("/run/raftd/node1/raftd.sock", str(home / SOCKET))
        for command, shown in commands_in(text) if kind == "console" else ():
            if program and (name := PROGRAM.search(command)):
                (home / name[1]).write_text(program)
                program = ""
            if command.startswith("export "):
                exports += f"{command}\n"
            elif "raftd cluster" not in command:
                check(home, exports, command, shown)


def check(home: Path, exports: str, command: str, shown: str) -> None:
    """Run a command, again if it can be too early, until it prints what the page shows."""
    is_ours = re.search(r"\braft(d|ctl)\b", command) or PROGRAM.search(command)
    assert is_ours and "192.0.2." not in command, f"this may reach other hosts; write # {command}"
    end = time.monotonic() + PATIENCE_S
    while not is_as_shown((done := run(home, exports + command)).stdout, shown):
        if "unplanned elections" in done.stdout and METER.stalls():
            return  # stalls of this machine have caused them, so that finding is correct
        is_too_early = command.startswith(READING) or done.returncode == ExitCode.NO_QUORUM
        message = f"$ {command}\n{done.stdout}\nis not\n{shown}"
        assert is_too_early and time.monotonic() < end, message
    if lock := re.fullmatch(r"raftctl lock (\w+) .*&", command):
        held = re.compile(rf"^{lock[1]} +\d+ +held ", re.MULTILINE)
        wait_until(lambda: held.search(run(home, "raftctl locks").stdout), "it has the lock")


def commands(page: Path) -> Iterator[tuple[click.Command, list[str]]]:
    """Yield every call of raftd and raftctl on the page, with its words."""
    lines = "".join(blocks(page, "console") + blocks(page, "sh")).splitlines()
    for text in lines + re.findall(r"`([^`\n]+)`", page.read_text()):
        if match := re.match(r"[$# ]*(raftd|raftctl) ([^|;#<>]+)", text):
            # The user's own command comes after --, or in quotes.
            words = re.sub(r" -- .*|'.*?'", "", match[2]).split()
            yield {"raftd": raftd, "raftctl": raftctl}[match[1]], words


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_commands_exist(page: Path) -> None:
    for program, words in commands(page):
        command, options = program, set[str]()
        for word in ["", *words]:
            if isinstance(command, click.Group):
                command = command.get_command(click.Context(command), word) or command
            parameters = command.get_params(click.Context(command, **program.context_settings))
            options |= {name for parameter in parameters for name in parameter.opts}
            options |= {name for parameter in parameters for name in parameter.secondary_opts}
        assert not isinstance(command, click.Group) or command.invoke_without_command, words
        assert {word for word in words if word.startswith("-") and word != "-"} <= options, words


@pytest.mark.parametrize(
    "page", [*PAGES, *FOR_DEVELOPERS, REPOSITORY / "tests/README.md"], ids=lambda page: page.name
)
def test_each_link_leads_to_an_existing_file_and_heading(page: Path) -> None:
    for target in re.findall(r"\]\(([^)]+)\)", page.read_text()):
        name, _, heading = target.partition("#")
        if "://" in name:
            continue
        file = page.parent / name if name else page
        assert file.exists(), target
        if not heading:
            continue
        headings = re.findall(r"^#+ (.*)$", file.read_text(), re.MULTILINE)
        anchors = {re.sub(r"[^\w\- ]", "", text).lower().replace(" ", "-") for text in headings}
        assert heading in anchors, target


def test_the_index_lists_every_page() -> None:
    listed = re.findall(r"^- \[.*?\]\((.*?)\)", (DOCS / "index.md").read_text(), re.MULTILINE)
    expected = {*PAGES, *FOR_DEVELOPERS} - {README, DOCS / "index.md"}
    assert sorted((DOCS / name).resolve() for name in listed) == sorted(expected)


def package_text() -> str:
    """Return the text of all files whose messages or comments can refer to the manual."""
    patterns = ("raftd/**/*.py", "raftd/**/*.varlink", "raftctl/**/*.py", "debian/*raftd*.*")
    patterns += ("etc/*.toml", "packaging/*.py", "packaging/*.catalog", "Makefile")
    patterns += tuple(f"packaging/{each}/*" for each in ("bin", "man", "monitoring", "needrestart"))
    text = "".join(file.read_text() for each in patterns for file in REPOSITORY.glob(each))
    return text.replace("\\-", "-")


def test_the_pages_and_sections_that_the_package_refers_to_exist() -> None:
    pattern = r'(?:"([A-Z][\w ]+)" in )?(?<![\w-])([a-z/-]+\.md)\b'
    references = re.findall(pattern, package_text())
    assert any(section for section, _ in references)
    for section, path in references:
        page = (DOCS / path.rpartition("docs/")[2]).read_text()
        assert not section or f"# {section}\n" in page, (section, path)


@pytest.mark.system
def test_the_manual_has_each_cited_section_of_a_man_page(tmp_path: Path) -> None:
    subprocess.run([sys.executable, REPOSITORY / "packaging/manpages.py", tmp_path], check=True)
    manual = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    text = re.sub(r'[\s#"`]+', " ", package_text() + manual)  # A citation can span lines.
    pattern = r"((?:[A-Z][A-Z-]+ )+)(?:in|section of) (?:man (raft\w+)|(raft[\w.-]+)\(\d\))"
    cited = {(title.strip(), one or other) for title, one, other in re.findall(pattern, text)}
    assert ("OLD COPIES", "raftd") in cited
    for title, name in cited:
        (man_page,) = tmp_path.glob(f"{name}.[0-9]")
        assert f".SH {title}\n" in man_page.read_text().replace("\\-", "-"), (title, name)
        assert re.search(rf"(?im)^##+ {title}(e?s)?$", manual), f"the manual lacks {title}"


def test_the_table_of_ports_has_each_default() -> None:
    files = ("etc/raftd.toml", "raftd/config/short_address.py", "raftd/ha/disk/adding.py")
    text = "".join((REPOSITORY / name).read_text() for name in files)
    defaults = re.findall(r"(?:\.\d+:|_PORT = .*?)(\d{4})\b", text)
    listed = re.findall(r"(?m)^\| TCP (\d+)", (DOCS / "reference/ports.md").read_text())
    assert set(listed) == set(defaults)


def test_the_table_of_reserved_keys_is_complete() -> None:
    listed = (REPOSITORY / "docs/store/keys.md").read_text().partition("## Reserved keys")[2]
    names = [value for name, value in vars(keys).items() if name.isupper()]
    assert names
    assert [name for name in names if f"`{name.removeprefix('raftd/')}" not in listed] == []


def test_the_readme_fits_on_a_landing_page() -> None:
    lines = README.read_text().splitlines()
    assert len(lines) <= 150
    assert max(len(re.sub(r"\[(.*?)\]\(.*?\)", r"\1", line)) for line in lines) <= 110, "as shown"
