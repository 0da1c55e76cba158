"""Runs `raftctl` in the background, and collects its exit status and output."""

from __future__ import annotations

import subprocess
import sys

from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S


def raftctl(node: Node, *words: str) -> subprocess.Popen[str]:
    """Start raftctl with the node's socket, and return its process."""
    return subprocess.Popen(
        [sys.executable, "-m", "raftctl", "--timeout", "20", "--socket", str(node.socket), *words],
        cwd=REPOSITORY,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def result(run: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Wait for the process, and return its exit status, standard output and standard error."""
    with run:
        try:
            out, errors = run.communicate(timeout=PATIENCE_S)
        finally:
            run.kill()
    return run.returncode, out, errors
