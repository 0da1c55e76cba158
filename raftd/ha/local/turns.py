"""`Turns`: lets the agents of one host do expensive work one after the other.

A turn is an flock on a file in /run/raftd-elect, so it ends when its process dies. Turns only
spread the load. Safety never depends on them, and a stop that a lease requires never waits for one.
"""

from __future__ import annotations

import fcntl
import math
import os

RELOAD = "reload"
"""From before the agent executes itself again until its successor has found the set."""
MOVE = "move"
"""From the decision to move a healthy set to another host until the set runs there."""
MOVE_S = 2.0
"""The longest MOVE turn, so that a set that stops or starts slowly does not delay the others."""
_INHERITED = "RAFTD_ELECT_TURN"
"""The environment variable that has the descriptor of the RELOAD turn, for the successor."""


class Turns:
    """The turns of this process."""

    def __init__(self, directory: str = "/run/raftd-elect") -> None:
        self._directory = directory
        self._taken: dict[str, int] = {}
        """The descriptor of the locked file for each turn that this process has."""
        self._move_ends = math.inf
        inherited = os.environ.pop(_INHERITED, "")
        if inherited.isdecimal():
            self._taken[RELOAD] = int(inherited)
            os.set_inheritable(self._taken[RELOAD], False)

    def take(self, kind: str) -> bool:
        """Try to take a turn without waiting. Return False only if another agent has it."""
        if kind in self._taken:
            return True
        try:
            file = os.open(f"{self._directory}/{kind}.turn", os.O_RDONLY | os.O_CREAT, 0o600)
        except OSError:
            return True  # Without the file, the agents work without taking turns.
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(file)
            return False
        self._taken[kind] = file
        return True

    def has(self, kind: str) -> bool:
        return kind in self._taken

    def expire(self, now: float) -> None:
        """End a MOVE turn that has lasted for MOVE_S. Call this regularly, because that time counts
        from the first call that finds the turn taken."""
        if not self.has(MOVE):
            self._move_ends = math.inf
            return
        self._move_ends = min(self._move_ends, now + MOVE_S)
        if now >= self._move_ends:
            self.release(MOVE)

    def release(self, kind: str) -> None:
        """End a turn, if this process has it."""
        file = self._taken.pop(kind, None)
        if file is not None:
            # Closing would not unlock the file while a forked health check shares the descriptor.
            fcntl.flock(file, fcntl.LOCK_UN)
            os.close(file)

    def keep_across_exec(self) -> None:
        """Keep the RELOAD turn across the following exec."""
        file = self._taken.get(RELOAD)
        if file is not None:
            os.set_inheritable(file, True)
            os.environ[_INHERITED] = str(file)
