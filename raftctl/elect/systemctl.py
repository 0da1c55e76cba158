"""`Systemctl`: how the agent talks to systemd.

systemd may take any time to answer. So each method takes a function `wait`, calls that again and
again meanwhile, and lets its exceptions pass.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftctl.elect.host import Host
from raftctl.elect.unit import Unit, read, show

Wait = Callable[[], None]

CHANGING_S = 0.5
"""How often systemd is asked while a unit starts or stops, or if it does not answer."""


class Systemctl:
    """Each call is a new process."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def ask(self, names: Sequence[str], wait: Wait) -> list[Unit]:
        """Repeat the question until there is an answer."""
        while True:
            found = read(self.do(wait, *show(*names)))
            if len(found) == len(names) and found[-1].state:
                return found
            again = self._host.now() + CHANGING_S
            while self._host.now() < again:
                wait()

    def do(self, wait: Wait, *words: str) -> str:
        """Run a systemctl, and return its output."""
        command = self._host.begin(*words)
        try:
            while not command.has_ended():
                wait()
        finally:
            output = command.close()
        return output
