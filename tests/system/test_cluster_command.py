"""`raftd cluster`: a whole cluster in the foreground, as users try it at a terminal."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import Self

import pytest

from tests.support.daemons.client import CallError, Client, NoAnswer, NoConnection
from tests.support.daemons.cluster import free_port
from tests.support.daemons.node import tcp_ports
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until


@pytest.fixture
def directory() -> Generator[Path, None, None]:
    with tempfile.TemporaryDirectory(prefix="raftd-test-") as name:
        yield Path(name)


def test_raftd_cluster_keeps_its_data_over_a_restart(directory: Path) -> None:
    """Ctrl-C stops all nodes, the next start has the data, and no process is left."""
    with _Command(directory) as command:
        _put(directory, "node1", "a", "1")
        _put(directory, "node3", "b", "2")
        pids = [int(pid) for pid in re.findall(r"started, pid (\d+)", command.output)]
        assert len(pids) == 3
        assert [tcp_ports(pid) for pid in pids] == [set(), set(), set()]
        command.interrupt()
        assert command.returncode == 0, command.output
        assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]
    with _Command(directory) as command:
        for name in ("node1", "node2", "node3"):
            with _client(directory, name) as client:
                assert (client.get("a"), client.get("b")) == ("1", "2")
        for name in ("node1", "node2", "node3"):
            assert f"{name}" in command.output
        command.interrupt()
        assert command.returncode == 0, command.output


def test_a_cluster_on_ports_traces_its_messages_without_their_data(directory, monkeypatch):
    monkeypatch.setenv("RAFTD_LOG", "warn,raft=trace")
    ports = [free_port() for _ in range(3)]
    while ports[2] != ports[0] + 2:
        ports = [*ports[1:], free_port()]
    with _Command(directory, "--base-port", str(ports[0])) as command:
        for name in ("node1", "node2", "node3"):
            _put(directory, name, "secret", "secret")
        pids = [int(pid) for pid in re.findall(r"started, pid (\d+)", command.output)]
        assert [tcp_ports(pid) for pid in pids] == [{port} for port in ports]
        command.interrupt()
    assert f"tls+tcp://127.0.0.1:{ports[0]}" in command.output
    for direction in ("to", "from"):
        kinds = re.findall(rf"trace +raft: {direction} node\d: (AppendEntries\w*)", command.output)
        assert len(set(kinds)) == 2, "requests and responses"
    assert "secret" not in command.output


class _Command:
    """A running `raftd cluster`. At the end it is killed, together with its children."""

    def __init__(self, directory: Path, *options: str) -> None:
        self._log = directory / "output"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [
                    *(sys.executable, "-m", "raftd", "cluster", "--nodes", "3"),
                    *("--data-dir", str(directory), *options),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=REPOSITORY,
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None:
            error.add_note(self.output)
        if self._process.poll() is None:
            self._process.kill()  # the kernel then also stops its children
        self._process.wait()

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGINT)
        wait_until(lambda: self._process.poll() is not None, "the command ends")

    @property
    def returncode(self) -> int | None:
        return self._process.poll()

    @property
    def output(self) -> str:
        return self._log.read_text(errors="replace")


def _client(directory: Path, name: str) -> Client:
    def connect() -> Client | None:
        try:
            return Client(directory / name / "raftd.sock", name)
        except NoConnection:
            return None

    client = wait_until(connect, f"{name} is there")
    assert client is not None
    return client


def _put(directory: Path, name: str, key: str, value: str) -> None:
    def done() -> bool:
        try:
            with _client(directory, name) as client:
                client.put(key, value, 2000)
        except (CallError, NoAnswer):
            return False
        return True

    wait_until(done, f"{name} takes a write")
