"""`Fencing`: the watchdog logic of any release, for each node of a cluster with `Agents`.

Each daemon uses the node's directory as its root, so it shares /run and /etc with the node's agent.
Its device is a FIFO, which records the feeds and resets nothing.

The daemon is the release's `WatchdogFeeder` in a loop of this module. The program of 0.3.0 mistakes
a freeze for SIGTERM, so a stall of the machine would stop it. tests/hosts/package runs the real
program.
"""

import json
import os
import shutil
import subprocess
import time
from contextlib import ExitStack, suppress

from tests.compatibility.upgrade.releases import (
    CURRENT,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    python,
    run_python,
)
from tests.support.waiting import wait_until

_IMPORTS_SINCE_0_5 = """
from raftd.ha.fence.device import Device
from raftd.ha.fence.files import WatchdogFiles
from raftd.ha.fence.feeder import TURN_S, WatchdogFeeder
"""
_IMPORTS = {
    V0_3_0: """
from raftctl.fence.device import Device
from raftctl.fence.files import KeeperFiles as WatchdogFiles
from raftctl.fence.keeper import TURN_S, Keeper as WatchdogFeeder
""",
    V0_4_0: """
from raftctl.fence.device import Device
from raftctl.fence.files import WatchdogFiles
from raftctl.fence.keeper import TURN_S, WatchdogFeeder
""",
    V0_5_0: _IMPORTS_SINCE_0_5,
    V0_6_0: _IMPORTS_SINCE_0_5,
    V0_7_0: _IMPORTS_SINCE_0_5,
    CURRENT: _IMPORTS_SINCE_0_5,
}
_DAEMON = """
import time
now = lambda: time.clock_gettime(time.CLOCK_BOOTTIME)
feeder = WatchdogFeeder(Device("standin", "."), WatchdogFiles("."), now)
while feeder.turn(must_end=False):
    assert not feeder.late, "the watchdog would reset this host"
    time.sleep(TURN_S)
"""
_READ_DEADLINES = """
import json
print(json.dumps(WatchdogFiles('copy').deadlines()))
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
            assert earlier.poll() is None, f"the daemon on {node.name} exited"
            earlier.kill()
            earlier.wait()
        command = python(release, node, "-c", _IMPORTS[release] + _DAEMON)
        command["args"] = ["setpriv", "--pdeathsig", "KILL", *command["args"]]
        with node.log_file.open("a") as log:
            process = self.enter_context(subprocess.Popen(**command, stdout=log, stderr=log))
        self.callback(process.kill)
        self._processes[node.name], self._releases[node.name] = process, release
        self.wait_for_feed(node)
        state = node.directory / "run/raftd-elect/keeper"
        wait_until(lambda: state.read_text() == "ready", f"{node.name} can fence")

    def wait_for_feed(self, node):
        """Wait for the next feed. A daemon exits if it ever has to skip one."""

        def read():
            assert self._processes[node.name].poll() is None, f"the daemon on {node.name} exited"
            with suppress(BlockingIOError):
                return os.read(self._devices[node.name], 65536)
            return b""

        read()
        wait_until(read, f"the watchdog of {node.name} is fed")

    def deadline(self, node):
        """Return when the host's set must have stopped, or None if no set is fenced there.

        The release of the node's daemon reads a copy of the files, because the daemon locks them.
        """
        copy = node.directory / "copy/run/raftd-elect"
        shutil.rmtree(copy, ignore_errors=True)
        copy.mkdir(parents=True)
        for file in node.directory.glob("run/raftd-elect/*.fence"):
            with suppress(FileNotFoundError):  # The set has just stopped.
                shutil.copy(file, copy)
        release = self._releases[node.name]
        output = run_python(release, node, "-c", _IMPORTS[release] + _READ_DEADLINES)
        return json.loads(output).get("app.service")
