"""`Systemctl`: the agent's interface to systemd, which may take arbitrarily long to respond."""

from __future__ import annotations

from collections.abc import Sequence

from raftd.ha.base.wait import Wait
from raftd.ha.local.host import Host
from raftd.ha.systemd.unit import Unit, read, show

CHANGING_S = 0.5
"""How often systemd is queried while a unit starts or stops, or while systemd does not respond."""


class Systemctl:
    """Runs a new systemctl process for each call.

    Instead of blocking, each method repeatedly calls `wait`, through which the agent keeps its
    lease's deadline. `wait` may raise an exception to abandon the call."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def show(self, names: Sequence[str], wait: Wait) -> list[Unit]:
        """Return the properties of these units, retrying until systemd responds."""
        while True:
            output = self.run(wait, *show(*names))
            units = read(output)
            # Even empty output is parsed as one unit, but that unit has no state.
            if len(units) == len(names) and units[-1].state:
                return units
            self._back_off(wait)

    def query(self, wait: Wait, *words: str) -> str:
        """Return the output of a query that always has some, retrying until systemd responds."""
        while not (output := self.run(wait, *words)):
            self._back_off(wait)
        return output

    def run(self, wait: Wait, *words: str) -> str:
        """Run systemctl with these arguments, and return its output, even if it fails."""
        command = self._host.start_systemctl(*words)
        try:
            while not command.has_exited():
                wait()
        finally:
            output = command.close()
        return output

    def _back_off(self, wait: Wait) -> None:
        """Let CHANGING_S pass before the next attempt."""
        retry_at = self._host.now() + CHANGING_S
        while self._host.now() < retry_at:
            wait()
