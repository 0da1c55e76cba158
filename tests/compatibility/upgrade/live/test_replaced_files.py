"""Processes of earlier releases keep working after an upgrade has replaced their files."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.upgrade.releases import CURRENT, FIFTH, FOURTH, THIRD, source
from tests.support.paths import REPOSITORY

SYSTEMCTL = "#!/bin/sh\necho Id=raftd@node1.service; echo ActiveState=inactive\n"


def install(release, library):
    """Copy the modules to `library` as the Debian package does."""
    for package in ("raftd", "raftctl"):
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(source(release) / package, library / package, ignore=ignored)
    if release == CURRENT:
        shutil.copytree(REPOSITORY / "packaging/compat", library, dirs_exist_ok=True)
    return library


@pytest.mark.parametrize(
    ("release", "module", "expected"),
    [
        (THIRD, "commands.elect", "main"),
        (FOURTH, "commands.elect", "main toml_file"),
        (FIFTH, "elect.main", "main problem_with toml_file"),
        (THIRD, "commands.once", "child services"),
        (FOURTH, "commands.once", "child services"),
        (FIFTH, "commands.once", "child services Keys"),
        *((release, "commands.top", "services") for release in (THIRD, FOURTH, FIFTH)),
        *((release, "commands.reboot", "services") for release in (THIRD, FOURTH, FIFTH)),
        (FIFTH, "commands.restart", "services Keys"),
    ],
)
def test_a_running_process_finds_all_that_it_loads_later(tmp_path, release, module, expected):
    old, new = install(release, tmp_path / "library"), install(CURRENT, tmp_path / "new")
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    imported = subprocess.check_output(
        [sys.executable, Path(__file__).with_name("survivor.py"), f"raftctl.{module}", old, new],
        cwd=tmp_path,
        env=os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        text=True,
    )
    assert set(imported.split()) >= set(expected.split())
