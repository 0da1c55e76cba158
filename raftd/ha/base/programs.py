"""`run`: runs systemctl or another program, and waits for it with a timeout.

A program that fails always raises an exception, so that no caller mistakes a failed query for an
empty result. The agent must not block, so it uses `Systemctl` in raftd.ha.local instead.
"""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress

from raftd.ha.base.failure import Failure

QUERY_S = 30.0
"""The default timeout. It exceeds the 25 s after which systemctl reports a timeout of its own."""
RELOAD_S = 120.0
"""The timeout for a command that reloads systemd."""
JOB_S = 720.0
"""The timeout for restarting a node, which systemd gives 90 s to stop and 10 minutes to start."""


class ProgramFailed(Failure):
    """A program could not be started, timed out, or exited with a status other than 0."""

    def __init__(self, message: str, status: int | None = None, output: str = "") -> None:
        super().__init__(message)
        self.status = status
        """Negative if a signal killed the program, and None if it did not start or timed out."""
        self.output = output


def run(
    *words: str,
    timeout_s: float | None = QUERY_S,
    environment: Mapping[str, str] | None = None,
    inherits: Sequence[int] = (),
) -> str:
    """Run a program, and return its standard output. Raises ProgramFailed."""
    try:
        child = subprocess.Popen(  # noqa: S603 - our own words
            words,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment,
            errors="replace",
            pass_fds=inherits,
        )
        output, errors = child.communicate(timeout=timeout_s)
    except OSError as error:
        raise ProgramFailed(f"cannot run {words[0]} ({error.strerror})") from error
    except subprocess.TimeoutExpired:
        child.kill()
        with suppress(subprocess.TimeoutExpired):  # It cannot exit while a device blocks it.
            child.communicate(timeout=1.0)
        message = f"`{' '.join(words[:2])}` did not finish within {timeout_s:g} s"
        raise ProgramFailed(message) from None
    if child.returncode:
        reason = " ".join((errors or output).split())[:400] or f"status {child.returncode}"
        raise ProgramFailed(f"{words[0]} failed: {reason}", child.returncode, output)
    return output
