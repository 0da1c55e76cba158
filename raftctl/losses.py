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

if TYPE_CHECKING:
    from raftctl.answers import Item, Status
    from raftctl.jobs import Run

BOOTS = "raftd/boots/"
SILENCE_MS = 15_000
"""As long as a session lasts. A restart of raftd takes less."""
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
        if run.result is not None:
            return None
        if (alive := is_alive(run)) is not None:
            return None if alive else "its raftctl has ended"
        member = next((each for each in self.status["members"] if each["name"] == run.node), None)
        if member is None:
            return f"{run.node} is no longer a member"
        if self._has_rebooted(run):
            return f"{run.node} has rebooted"
        if not member["reachable"] and (member.get("last_contact_ms") or 0) >= SILENCE_MS:
            return f"{run.node} does not answer"
        return None

    def _has_rebooted(self, run: Run) -> bool:
        if not run.boot:
            return False
        if run.node == self.status["node"] and (boot := this_boot()):
            return boot != run.boot
        item = self._boots.get(f"{BOOTS}{run.node}".encode())
        if item is None or item["modified"] < run.revision:
            return False
        return encoding.from_wire(item["value"]) != run.boot.encode()

    @cached_property
    def _boots(self) -> dict[bytes, Item]:
        pages = keys.pages(self._session, BOOTS.encode())
        return {encoding.from_wire(item["key"]): item for page in pages for item in page}
