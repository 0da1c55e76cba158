"""`raftd cluster` with real nodes: it starts, loses nodes, stops, and continues with its data."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

PATIENCE_S = 30
"""Only a failure takes this long."""
QUICK = ("--election-timeout-ms", "200", "400", "--heartbeat-interval-ms", "40")


@contextmanager
def running(directory: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "raftd", "cluster", "--data-dir", str(directory), *options]
    with subprocess.Popen([*command, *QUICK], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process: subprocess.Popen[str], pattern: str) -> list[str]:
    """Return the lines up to the first one that contains `pattern`."""
    assert process.stdout is not None
    lines: list[str] = []
    for line in process.stdout:
        lines.append(line)
        if re.search(pattern, line):
            return lines
    raise AssertionError(f"no {pattern!r} in {''.join(lines)}")


def kv(directory: Path, node: str, *arguments: str) -> str:
    """Run raftctl until there is a leader, and return its output."""
    own = directory / node / "raftd.sock"
    command = [sys.executable, "-m", "raftctl", "--socket", str(own), "kv", *arguments]
    deadline = time.monotonic() + PATIENCE_S
    while True:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == 0:
            return done.stdout
        assert time.monotonic() < deadline, done.stderr


def answers(directory: Path, node: str) -> bool:
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(directory / node / "raftd.sock")) == 0


def test_a_cluster_starts_again_with_its_data(tmp_path: Path) -> None:
    """pitfall 1"""
    with running(tmp_path) as process:
        started = "".join(read_until(process, "node3 started, pid"))
        read_until(process, "became leader in term")
        kv(tmp_path, "node1", "put", "key", "value")
        match = re.search(r"node2 started, pid (\d+)", started)
        assert match
        os.kill(int(match[1]), signal.SIGKILL)
        read_until(process, "node2 was killed by SIGKILL")
        assert kv(tmp_path, "node3", "get", "key") == "value"
        process.send_signal(signal.SIGINT)
        said = "".join(read_until(process, "node3 stopped"))
        assert "node1 stopped" in said
        assert process.wait(PATIENCE_S) == 0
    with running(tmp_path) as process:
        read_until(process, "became leader in term")
        assert kv(tmp_path, "node2", "get", "key") == "value"
        # While node3 is still starting, SIGTERM would kill it instead of stopping it.
        wait_until(lambda: answers(tmp_path, "node3"), "node3 is up")
        process.send_signal(signal.SIGTERM)
        read_until(process, "node3 stopped")
        assert process.wait(PATIENCE_S) == 0


def test_a_cluster_whose_nodes_cannot_listen_ends_with_the_reason(tmp_path: Path) -> None:
    (tmp_path / "node1").mkdir()
    with socket.socket(socket.AF_UNIX) as taken:
        taken.bind(str(tmp_path / "node1" / "peer.sock"))
        taken.listen()
        with running(tmp_path, "--nodes", "1") as process:
            said = "".join(read_until(process, "all nodes have exited"))
            assert process.wait(PATIENCE_S) == 1
    assert re.search(r"node1 +\| .*critical daemon: .*in use", said)
    assert "node1 exited with status 75 (" in said
