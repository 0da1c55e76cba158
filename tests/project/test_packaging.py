"""The Makefile, the Debian package's metadata, the installed commands, and the demo."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

import raftd
from raftctl.cli import root
from raftd.cli import cli
from raftd.exit_status import ExitStatus
from tests.project.lock_files import PACKAGING
from tests.support.paths import REPOSITORY


@pytest.mark.parametrize(
    "target",
    [
        *("help", "demo", "test", "check", "fix", "bench", "deb", "test-system"),
        *("release", "lock", "clean"),
    ],
)
def test_make_has_each_target(target: str) -> None:
    make = shutil.which("make") or pytest.skip("there is no make")
    done = subprocess.run([make, "-n", target], cwd=REPOSITORY, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


def test_make_help_lists_each_public_target_in_aligned_columns() -> None:
    text = (REPOSITORY / "Makefile").read_text().replace("\\\n", "")
    targets = set(re.findall(r"(?m)^([a-z][\w-]*):", text))
    assert targets == set(re.findall(r"(?m)^\.PHONY:(.*)", text)[0].split())
    shown = text.partition("define HELP\n")[2].partition("endef")[0]
    listed = re.findall(r"(?m)^  (\S+)", shown)
    assert sorted(listed) == sorted(targets - {"help", "test-short", "release-check"})
    assert len({len(start) for start in re.findall(r"(?m)^  \S* +", shown)}) == 1
    assert max(map(len, shown.splitlines())) <= 80


def test_the_debian_package_has_the_version_of_the_programs() -> None:
    first = (REPOSITORY / "debian" / "changelog").read_text().partition("\n")[0]
    assert re.match(rf"raftd \({re.escape(raftd.__version__)}(\+local\d+)?\) ", first)


def test_systemd_does_not_restart_a_node_if_that_cannot_help() -> None:
    unit = (REPOSITORY / "debian" / "raftd@.service").read_text()
    statuses = re.findall(r"^RestartPreventExitStatus=(.*)$", unit, re.MULTILINE)
    curable = {ExitStatus.OK, ExitStatus.FAILED, ExitStatus.TRY_AGAIN}
    assert statuses == [" ".join(str(int(each)) for each in ExitStatus if each not in curable)]


@pytest.mark.system
def test_the_script_for_ci_can_be_run() -> None:
    script = REPOSITORY / ".ci" / "run"
    assert os.access(script, os.X_OK)
    assert subprocess.run(["bash", "-n", script], check=False).returncode == 0


def installed(name: str) -> Path:
    script = Path(sys.executable).with_name(name)
    return script if script.exists() else pytest.skip("raftd is not installed beside this Python")


@pytest.mark.system
@pytest.mark.parametrize("name", ["raftd", "raftctl"])
def test_the_installed_commands_print_their_version(name: str) -> None:
    done = subprocess.run(
        [installed(name), "--version"], capture_output=True, text=True, check=True
    )
    assert re.fullmatch(rf"{name} \d+\.\d+\.\d+\n", done.stdout)


@pytest.mark.system
def test_the_demo_passes() -> None:
    installed("raftd")
    done = subprocess.run(
        [sys.executable, PACKAGING / "demo.py"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "The demo passed all checks" in done.stdout


def test_the_product_has_one_description() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    files = ("README.md", "docs/index.md", "debian/control", "packaging/man/raftd.8.in")
    texts = {name: (REPOSITORY / name).read_text() for name in files}
    texts |= {"raftd --help": cli.help, "raftctl --help": root.help}
    for name, text in texts.items():
        assert project["description"] in " ".join(text.split()), name
