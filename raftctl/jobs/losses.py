"""`Losses.why` tells whether a run of a job that has recorded no end is lost, or still runs.

A run names its host's boot, and the raftctl that waits for its command. Other hosts cannot look at
those. They see whether its node answers, and which boot that node has written to raftd/boots/NODE.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from raftctl import encoding, keys
from raftctl.session import Session
from raftd.client.protocol import NODE
from raftd.workloads.jobs import Run, Sighting, why_lost
from raftd.workloads.keys import BOOTS

if TYPE_CHECKING:
    from raftctl.answers import Item, Status

_STATUS_TIMEOUT_MS = 1000


def this_boot() -> str:
    """Empty if a sandbox hides it."""
    with suppress(OSError):
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip().replace("-", "")
    return ""


def this_process() -> str:
    """Its namespace and number. Containers may share a boot."""
    with suppress(OSError):
        return f"{Path('/proc/self/ns/pid').stat().st_ino}:{os.getpid()}"
    return ""


def is_alive(run: Run) -> bool | None:
    """Whether its raftctl runs. None if it has none, or none that can be seen from here."""
    space, _, pid = run.process.partition(":")
    if not (run.boot and run.boot == this_boot() and this_process().startswith(f"{space}:")):
        return None
    try:
        os.kill(int(pid), 0)
    except (ProcessLookupError, ValueError, OverflowError):
        return False
    except PermissionError:
        pass
    return True


class Losses:
    """It asks the cluster once, when that is needed. Raises Failure."""

    def __init__(self, session: Session) -> None:
        self._session = session

    @cached_property
    def status(self) -> Status:
        parameters = {"timeout_ms": _STATUS_TIMEOUT_MS}
        status: Status = self._session.call(f"{NODE}.GetStatus", parameters)["status"]
        return status

    def why(self, run: Run) -> str | None:
        """None if the run has ended, or may still run."""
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
        if run.node == self.status["node"] and (boot := this_boot()):
            return boot
        item = self._boots.get(f"{BOOTS}{run.node}".encode())
        if item is None or item["modified"] < run.revision:
            return ""
        return encoding.from_wire(item["value"]).decode(errors="replace")

    @cached_property
    def _boots(self) -> dict[bytes, Item]:
        pages = keys.pages(self._session, BOOTS.encode())
        return {encoding.from_wire(item["key"]): item for page in pages for item in page}
