"""Runs the programs of earlier releases, from git, with the libraries that are installed here."""

import atexit
import os
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

from raftd.state_machine import features
from tests.system.node import REPOSITORY

FIRST, SECOND, THIRD, CURRENT = "965bcf1", "caec2c7", "7e25d16", "current"
LEVELS = {FIRST: 1, SECOND: 1, THIRD: 2, CURRENT: features.SUPPORTED}
"""The feature level that each supports."""


@cache
def source(release):
    if release == CURRENT:
        return REPOSITORY
    command = ["git", "-C", REPOSITORY, "archive", release, "raftd", "raftctl", "etc"]
    archive = subprocess.run(command, capture_output=True, check=False)
    assert archive.returncode == 0, f"this needs the whole git history: {archive.stderr.decode()}"
    place = Path(tempfile.mkdtemp(prefix=f"raftd-{release}-"))
    atexit.register(shutil.rmtree, place)
    subprocess.run(["tar", "-x", "-C", place], input=archive.stdout, check=True)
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
    command = python(release, node, *words)
    done = subprocess.run(**command, input=text, capture_output=True, timeout=120, check=False)
    assert done.returncode == status, (words, done.returncode, done.stderr)
    return done.stdout
