"""`Fencing`: the real watchdog daemon of any release, for each node of a cluster with `Agents`.

The daemon uses the node's directory as its root, so it shares /run and /etc with the node's agent.
Its device is a FIFO, which records the feeds and resets nothing.
"""

import json
import os
import shutil
import subprocess
import time
from contextlib import ExitStack, suppress

from tests.system.waiting import wait_until
from tests.upgrade.releases import python, run_python

_DAEMON = "import sys; from raftctl.fence.main import main; sys.exit(main(['standin'], '.'))"
_READ_DEADLINES = """
import json; from raftctl.fence.files import KeeperFiles
print(json.dumps(KeeperFiles('copy').deadlines()))
"""


def now():
    """Return the time on the clock of the deadlines."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Fencing(ExitStack):
    """All processes are killed at the end of `with`."""

    def __init__(self, cluster):
        super().__init__()
        self._devices = {}
        self._processes = {}
        self._releases = {}
        for node in cluster:
            (node.directory / "dev").mkdir()
            os.mkfifo(device := node.directory / "dev/standin")
            self._devices[node.name] = os.open(device, os.O_RDWR | os.O_NONBLOCK)
            self.callback(os.close, self._devices[node.name])

    def start(self, release, node):
        """Start the daemon, and wait until it is ready. One that runs there is killed first."""
        if (earlier := self._processes.get(node.name)) is not None:
            earlier.kill()
            earlier.wait()
        command = python(release, node, "-c", _DAEMON)
        command["args"] = ["setpriv", "--pdeathsig", "KILL", *command["args"]]
        with node.log_file.open("a") as log:
            process = self.enter_context(subprocess.Popen(**command, stdout=log, stderr=log))
        self.callback(process.kill)
        self._processes[node.name], self._releases[node.name] = process, release
        self.wait_for_feed(node)
        state = node.directory / "run/raftd-elect/keeper"
        wait_until(lambda: state.read_text() == "ready", f"{node.name} can fence")

    def wait_for_feed(self, node):
        """Wait for the next feed. The daemon must never have disarmed or starved the watchdog."""

        def read():
            assert self._processes[node.name].poll() is None, f"the daemon on {node.name} exited"
            assert "the watchdog resets this host" not in node.log
            with suppress(BlockingIOError):
                written = os.read(self._devices[node.name], 65536)
                assert b"V" not in written, f"the watchdog of {node.name} was disarmed"
                return written
            return b""

        read()
        wait_until(read, f"the watchdog of {node.name} is fed")

    def deadline(self, node):
        """Return when the host's set must have stopped, or None if no set is fenced there.

        The release of the node's daemon reads a copy of the files, because the daemon locks them.
        """
        copy = node.directory / "copy"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(node.directory / "run/raftd-elect", copy / "run/raftd-elect")
        output = run_python(self._releases[node.name], node, "-c", _READ_DEADLINES)
        return json.loads(output).get("app.service")
