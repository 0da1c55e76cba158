"""Finds out whether the run of a job is still active on this host, for raftctl and for the node.

A run names its raftctl process as "NAMESPACE:PID", or its service as "NAMESPACE:UNIT". NAMESPACE
identifies the PID namespace, because containers can share a boot ID. The functions read only /proc
and /run, so they never wait for a disk.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from raftd.workloads.jobs import Run

_INVOCATIONS = Path("/run/systemd/units")
"""systemd keeps a link here with the invocation ID of each service that has not ended."""


def identify(name: str) -> str:
    """Return how a run refers to a PID or service of this host, or "" if /proc is hidden."""
    try:
        return f"{Path('/proc/self/ns/pid').stat().st_ino}:{name}"
    except OSError:
        return ""


def is_alive(run: Run) -> bool | None:
    """Return whether the run's process or service is active, or None if neither is visible here.

    The result is meaningful only for a run that began in this host's current boot."""
    subject = run.process or run.service
    name = subject.partition(":")[2]
    if not name or subject != identify(name):
        return None
    if run.process:
        return _is_process_alive(name)
    if not _INVOCATIONS.is_dir():
        return None
    return is_invoked(name, run.invocation)


def is_invoked(service: str, invocation: str) -> bool:
    """Return whether the service has this invocation ID, and has not ended."""
    try:
        return str((_INVOCATIONS / f"invocation:{service}").readlink()) == invocation
    except (OSError, ValueError):
        return False


def _is_process_alive(pid: str) -> bool:
    """A zombie has exited, but it counts as alive where /proc hides other users' processes."""
    try:
        with suppress(PermissionError):  # The process belongs to another user.
            os.kill(int(pid), 0)
    except (ProcessLookupError, ValueError, OverflowError):
        return False
    try:
        return b"\nState:\tZ" not in Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return True
