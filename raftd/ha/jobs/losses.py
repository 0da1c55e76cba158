"""Determines whether a job run without a recorded result is lost or still running.

A run records its host's boot ID and the raftctl process that waits for its command. Other hosts
cannot inspect those. They see only whether the run's node responds, and which boot ID that node has
written to raftd/boots/NODE.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from raftd.boot_id import compact_boot_id
from raftd.client.protocol import NODE
from raftd.ha.cluster import encoding, keys
from raftd.ha.cluster.session import Session
from raftd.workloads.jobs import Run, Sighting, why_lost
from raftd.workloads.keys import BOOTS

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Item, Status

_STATUS_TIMEOUT_MS = 1000


def this_process() -> str:
    """Return this process as "PID namespace:PID", because containers may share a boot ID."""
    with suppress(OSError):
        return f"{Path('/proc/self/ns/pid').stat().st_ino}:{os.getpid()}"
    return ""


def is_alive(run: Run) -> bool | None:
    """Return whether the run's raftctl process is alive, or None if none is visible from here."""
    space, _, pid = run.process.partition(":")
    if not (run.boot and run.boot == compact_boot_id() and this_process().startswith(f"{space}:")):
        return None
    try:
        os.kill(int(pid), 0)
    except (ProcessLookupError, ValueError, OverflowError):
        return False
    except PermissionError:
        pass
    return True


class Losses:
    """Detects lost runs. It queries the cluster on demand and caches the result. Raises Failure."""

    def __init__(self, session: Session) -> None:
        self._session = session

    @cached_property
    def status(self) -> Status:
        parameters = {"timeout_ms": _STATUS_TIMEOUT_MS}
        status: Status = self._session.call(f"{NODE}.GetStatus", parameters)["status"]
        return status

    def why(self, run: Run) -> str | None:
        """Return why the run is lost, or None if it has finished or may still be running."""
        return None if run.result is not None else why_lost(run, self._sighting(run))

    def _sighting(self, run: Run) -> Sighting:
        if (alive := is_alive(run)) is not None:
            return Sighting(is_alive=alive)
        member = next((each for each in self.status["members"] if each["name"] == run.node), None)
        if member is None:
            return Sighting(is_member=False)
        silent_ms = 0 if member["reachable"] else member.get("last_contact_ms") or 0
        return Sighting(silent_ms=silent_ms, boot=run.boot and self._later_boot(run))

    def _later_boot(self, run: Run) -> str:
        if run.node == self.status["node"] and (boot := compact_boot_id()):
            return boot
        item = self._boots.get(f"{BOOTS}{run.node}".encode())
        if item is None or item["modified"] < run.revision:
            return ""
        return encoding.from_wire(item["value"]).decode(errors="replace")

    @cached_property
    def _boots(self) -> dict[bytes, Item]:
        pages = keys.pages(self._session, BOOTS.encode())
        return {encoding.from_wire(item["key"]): item for page in pages for item in page}
