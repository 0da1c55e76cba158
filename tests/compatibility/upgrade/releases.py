"""Runs the programs of earlier releases, from git, with the libraries that are installed here."""

import atexit
import os
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.state_machine import features
from tests.compatibility.upgrade import history
from tests.compatibility.upgrade.history import (
    V0_1_0A,
    V0_1_0B,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
)
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

CURRENT = "current"
LEVELS = {
    V0_1_0A: 1,
    V0_1_0B: 1,
    V0_2_0: 2,
    V0_3_0: 3,
    V0_4_0: 4,
    V0_5_0: 4,
    V0_6_0: 4,
    V0_7_0: 4,
    CURRENT: features.SUPPORTED,
}
"""The feature level that each supports."""
INTERRUPTED = (ExitCode.NO_QUORUM, ExitCode.OUTCOME_UNKNOWN)
"""The exit statuses of a raftctl command that an election has interrupted."""
NOT_NOW = (*INTERRUPTED, ExitCode.FAILED, ExitCode.REFUSED)
"""Those of a command that also needs other members to respond in time, such as a transfer."""


def marked_long(*releases):
    """Return a test parameter with the mark `long` for each release."""
    return [pytest.param(release, marks=pytest.mark.long) for release in releases]


@cache
def source(release):
    """Return the directory with the code of a release. Without it, the test is skipped."""
    if release == CURRENT:
        return REPOSITORY
    place = Path(tempfile.mkdtemp(prefix=f"raftd-{release}-"))
    atexit.register(shutil.rmtree, place)
    history.extract(release, place, "raftd", "raftctl", "etc")
    return place


def install(release, *nodes):
    """The nodes run this release from their next start on."""
    for node in nodes:
        node.environment["PYTHONPATH"] = str(source(release))


def python(release, node, *words):
    """The arguments of Popen for a program that uses this release, and talks to `node`."""
    own = {"PYTHONPATH": str(source(release)), "RAFTD_SOCKET": str(node.socket)}
    return {
        "args": [*node.wrapper, sys.executable, *map(str, words)],
        "cwd": node.directory,
        "env": os.environ | own,
        "text": True,
    }


def run(release, node, program, *words, status=0):
    """Run raftd or raftctl, and return its output."""
    return run_python(release, node, "-m", program, *words, status=status)


def run_python(release, node, *words, text="", status=0):
    done = attempt(release, node, *words, text=text)
    assert done.returncode == status, (words, done.returncode, done.stderr)
    return done.stdout


def attempt(release, node, *words, text=""):
    """Run Python once with these arguments, and return the completed process."""
    command = python(release, node, *words)
    return subprocess.run(**command, input=text, capture_output=True, timeout=120, check=False)


def raftctl(release, node, words, *, text="", repeat_on=INTERRUPTED):
    """Run an idempotent raftctl command until it succeeds, and return its output.

    Any exit status that is not in `repeat_on` fails the test immediately."""

    def succeeds():
        done = attempt(release, node, "-m", "raftctl", "--timeout", "60", *words.split(), text=text)
        assert done.returncode in {0, *repeat_on}, (words, done.returncode, done.stderr)
        if done.returncode != 0:
            print(f"repeating `raftctl {words}` on {node.name}: {done.stderr}")
        return done.returncode == 0 and done

    return wait_until(succeeds, f"`raftctl {words}` succeeds on {node.name}").stdout
