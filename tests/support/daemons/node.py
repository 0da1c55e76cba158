"""`Node`: one real raftd process, with its configuration file and its log."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.support import late_imports
from tests.support.daemons.client import CallError, Client, NoAnswer, NoConnection
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

_ORPHANS_DIE = ("setpriv", "--pdeathsig", "KILL")  # util-linux; the parent is the thread that forks


class Node:
    """Can be started any number of times. `pid` and `returncode` are those of the newest process.

    Only the main thread may use it, because a process ends together with the thread that started
    it.
    """

    def __init__(self, directory: Path, settings: Mapping[str, Any]) -> None:
        """`settings` are the configuration, without data_dir and socket."""
        self.name: str = settings["name"]
        self.directory = directory
        self.data = directory / "data"
        self.socket = directory / "raftd.sock"
        self.config = directory / "raftd.toml"
        self.log_file = directory / "log"
        self.settings: dict[str, Any] = {
            **settings,
            "data_dir": str(self.data),
            "socket": str(self.socket),
        }
        self.wrapper: Sequence[str] = ()
        """The beginning of the command for the next starts. It must exec the rest, as in `ip netns
        exec X`."""
        self.program: Sequence[str] = ()
        """The interpreter's arguments, for a program that observes raftd from within. By default,
        a node of this source tree reports late imports."""
        self.environment: dict[str, str] = {}
        self._process: subprocess.Popen[bytes] | None = None
        self._expected: set[int] = set()
        self._lives = 0
        directory.mkdir(parents=True, exist_ok=True)

    def write_config(self) -> None:
        self.config.write_text(to_toml(self.settings))

    # Starting and stopping.

    def start(self) -> None:
        """Start a new process, without waiting for it."""
        assert not self.running, f"{self.name} runs already"
        self.write_config()
        self._lives += 1
        self._expected = set()
        mercy = _ORPHANS_DIE if shutil.which(_ORPHANS_DIE[0]) else ()
        module = "raftd" if "PYTHONPATH" in self.environment else late_imports.__name__
        command = [*self.wrapper, *mercy, sys.executable, *(self.program or ("-m", module)), "run"]
        environment = {
            **{key: value for key, value in os.environ.items() if key != "RAFTD_LOG"},
            "PYTHONPATH": str(REPOSITORY),
            "PYTHONFAULTHANDLER": "1",
            **self.environment,
        }
        with self.log_file.open("ab") as log:
            log.write(f"--- life {self._lives} of {self.name}\n".encode())
            log.flush()
            self._process = subprocess.Popen(
                [*command, "--config", str(self.config)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                cwd=self.directory,
                start_new_session=True,
            )

    @property
    def pid(self) -> int:
        assert self._process is not None, f"{self.name} was never started"
        return self._process.pid

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def returncode(self) -> int | None:
        return None if self._process is None else self._process.poll()

    @property
    def died(self) -> bool:
        """True if it ended although no test has ended it."""
        status = self.returncode
        return status is not None and status not in self._expected

    def signal(self, number: signal.Signals) -> None:
        assert self.running, f"{self.name} does not run"
        os.kill(self.pid, number)

    def kill(self) -> None:
        """Send SIGKILL, if it runs."""
        if self.running:
            self._expected.add(-signal.SIGKILL)
            os.kill(self.pid, signal.SIGKILL)
            assert self._process is not None
            self._process.wait()

    @property
    def is_paused(self) -> bool:
        return self.running and Path(f"/proc/{self.pid}/stat").read_text().split(") ")[1][0] == "T"

    def pause(self) -> None:
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)

    def stop(self) -> None:
        """Send SIGTERM. The process must end with status 0."""
        self.signal(signal.SIGTERM)
        self.wait_for_exit(0)

    def wait_for_exit(self, status: int) -> None:
        """Wait until it ends by itself. It must have this status."""
        self._expected.add(status)
        wait_until(lambda: not self.running, f"{self.name} ends")
        assert self.returncode == status, f"{self.name} ended with status {self.returncode}"

    # Its log and its answers.

    @property
    def log(self) -> str:
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""

    @property
    def log_of_this_life(self) -> str:
        return self.log.rpartition(f"--- life {self._lives} of {self.name}\n")[2]

    def wait_for_log(self, text: str) -> None:
        """Wait until the log contains `text` after the last start."""
        wait_until(lambda: text in self.log_of_this_life, f"{self.name} says {text!r}")

    def wait_for_pre_votes(self, times: int) -> dict[str, Any]:
        """Wait until it has asked for pre-votes so many more times, and return its status."""
        goal = self.log.count("asks for pre-votes") + times
        wait_until(
            lambda: self.log.count("asks for pre-votes") >= goal,
            f"{self.name} asks for pre-votes {times} more times",
        )
        return self.wait_until_up()

    def client(self, timeout: float | None = None) -> Client:
        """Open a new connection. Raises NoConnection."""
        if timeout is None:
            return Client(self.socket, self.name)
        return Client(self.socket, self.name, timeout)

    def status(self) -> dict[str, Any] | None:
        """Its answer to GetStatus, or None if it does not answer."""
        if not self.running:
            return None
        try:
            with self.client(timeout=5) as client:
                return client.status(300)
        except (NoConnection, NoAnswer, CallError):
            return None

    def wait_until_up(self) -> dict[str, Any]:
        """Wait until it answers, and return its status."""

        def answers() -> dict[str, Any] | None:
            assert self.running, f"{self.name} ended with status {self.returncode}"
            return self.status()

        return wait_until(answers, f"{self.name} answers")

    def member(self, name: str) -> dict[str, Any]:
        """Return what its status reports about the member `name`."""
        members = self.wait_until_up()["members"]
        return next(member for member in members if member["name"] == name)

    def log_indexes(self) -> range:
        """Return the indexes of the entries in its Raft log."""
        own = self.member(self.name)
        return range(own["first_index"], own["last_index"] + 1)

    def wait_for_compaction(self, index: int) -> None:
        """Wait until a follower that needs entry `index` can only get a snapshot from this node.

        A snapshot does not imply this, because a leader keeps the entries for a follower that has
        responded recently."""
        wait_until(lambda: self.log_indexes().start > index, f"{self.name} discards entry {index}")


def tcp_ports(pid: int) -> set[int]:
    """The ports on which this process listens (proc_pid_fd(5), proc_net(5))."""
    sockets = set()
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # has just been closed
            sockets.add(str(file.readlink()))
    found = set()
    for table in ("tcp", "tcp6"):
        for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]:
            fields = line.split()
            if fields[3] == "0A" and f"socket:[{fields[9]}]" in sockets:
                found.add(int(fields[1].rpartition(":")[2], 16))
    return found


def to_toml(settings: Mapping[str, Any]) -> str:
    """TOML with the tables last. Strings, numbers, booleans and lists are the same as in JSON."""
    lines = [
        f"{key} = {json.dumps(value)}\n"
        for key, value in settings.items()
        if not isinstance(value, dict)
    ]
    for key, value in settings.items():
        if isinstance(value, dict):
            lines.append(f"\n[{key}]\n")
            lines += [f"{name} = {json.dumps(each)}\n" for name, each in value.items()]
    return "".join(lines)
