"""Names the earlier releases, and takes their files from the git history.

A source archive and a shallow clone do not have these commits. A test that needs one is then
skipped with the reason, or fails if the environment variable RAFTD_TESTS_REQUIRED is set.
"""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY

# The commit of each release. Two releases with different data formats were both called 0.1.0.
V0_1_0A = "965bcf1"
V0_1_0B = "caec2c7"
V0_2_0 = "7e25d16"
V0_3_0 = "d46ed30"
V0_4_0 = "b5189a5"
V0_5_0 = "1f094ba"
V0_6_0 = "e81772d"
V0_7_0 = "4023c1b"
PREVIOUS = V0_7_0
"""The latest release, from which most users will upgrade."""
REQUIRED = "RAFTD_TESTS_REQUIRED"
GIT_DIRECTORY = REPOSITORY / ".git"
"""It is passed to git, which would otherwise use any repository that contains a source archive."""


def why_missing(commit: str) -> str | None:
    """Return the reason why the commit cannot be taken from git, or None if it can."""
    needs = f"this needs the earlier release {commit} from git"
    if not GIT_DIRECTORY.exists():
        return f"{needs}, but this source tree has no git history: use a clone of the repository"
    if shutil.which("git") is None:
        return f"{needs}, but git is not installed"
    command = ["git", "--git-dir", GIT_DIRECTORY, "cat-file", "-e", f"{commit}^{{commit}}"]
    if subprocess.run(command, capture_output=True, check=False).returncode != 0:
        return f"{needs}, but this clone lacks it: if it is shallow, run `git fetch --unshallow`"
    return None


def require(commit: str) -> None:
    """Skip the running test if the commit is missing, or fail it if skipping is not allowed."""
    if (reason := why_missing(commit)) is None:
        return
    if os.environ.get(REQUIRED):
        pytest.fail(f"{reason} ({REQUIRED} is set, so the test is not skipped)", pytrace=False)
    pytest.skip(reason)


def extract(commit: str, directory: Path, *paths: str) -> None:
    """Write the given paths of the commit, or all its files, into an existing directory."""
    require(commit)
    archive = subprocess.check_output(
        ["git", "--git-dir", GIT_DIRECTORY, "archive", commit, *paths]
    )
    # git stores files as writable for the group. The umask applies instead, also for root.
    subprocess.run(
        ["tar", "-x", "--no-same-permissions", "-C", directory], input=archive, check=True
    )
