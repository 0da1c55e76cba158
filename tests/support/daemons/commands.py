"""Runs `raftd` and `raftctl` of this tree in processes of their own."""

from __future__ import annotations

import os
import subprocess
import sys

from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY


def raftd(*arguments: object, status: int = 0) -> str:
    """Run `raftd`, check its exit status, and return its standard output and error."""
    return _run("raftd", *arguments, status=status)


def raftctl(node: Node, *arguments: object, status: int = 0) -> str:
    """Run `raftctl` on a node, check its exit status, and return its standard output and error."""
    return _run("raftctl", "--socket", node.socket, "--timeout", 60, *arguments, status=status)


def _run(*words: object, status: int) -> str:
    done = subprocess.run(
        [sys.executable, "-m", *map(str, words)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, "PYTHONPATH": str(REPOSITORY)},
        check=False,
    )
    output = done.stdout + done.stderr
    assert done.returncode == status, output
    assert "Traceback" not in output, output
    return output
