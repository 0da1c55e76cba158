"""`QueueStatus`: the status that a host publishes in the queue for a unit's lock.

The value of the host's key is an English sentence, which agents of all releases read.
`QueueStatus.of` is the only code that interprets the sentence. The texts must never change, because
an older agent treats every text that it does not know as a failure.
"""

from __future__ import annotations

from enum import StrEnum

VETOED = "vetoed: "
"""Follows `QueueStatus.CANNOT_START` if the host does not even try to start the set."""


class QueueStatus(StrEnum):
    """Each value is the stored text. If it ends with a space, details follow it."""

    WAITS = "waits"
    """The host is a standby. If it has the lock, it is starting the set."""
    RUNS = "runs"
    AILING = "runs, but its check fails"
    UNFIT = "its check fails"
    STOPPED = "waits, because the set is stopped"
    """The host has the lock and could start the set, but an administrator has stopped the set."""
    HELD = "is held"
    HELD_STOPPED = "is held, and stopped"
    HELD_SILENT = "is held, and its agent is silent"
    """The status of the hold's own key, which outlasts the agent's key."""
    CANNOT_START = "is broken: cannot start: "
    """The host knows this without trying, and notices when it is repaired."""
    BROKEN = "is broken: "
    """A start has failed on the host, or the set has failed there repeatedly."""
    BLOCKED = "waits for "
    """Another set has the lock of one of the units."""
    STUCK = "cannot stop "
    PART = "is part of "
    """The key belongs to the agent of another set, which contains this unit."""
    FAILED = ""
    """Any other text describes how the set has just failed on the host."""

    @staticmethod
    def of(text: str) -> QueueStatus:
        """Parse the value of a key in the queue."""
        if text in _EXACT:
            return _EXACT[text]
        return next(status for prefix, status in _PREFIXES if text.startswith(prefix))

    @property
    def is_held(self) -> bool:
        return self in {QueueStatus.HELD, QueueStatus.HELD_STOPPED, QueueStatus.HELD_SILENT}

    @property
    def is_running(self) -> bool:
        """The host runs the set outside maintenance mode, whatever its health check reports."""
        return self in {QueueStatus.RUNS, QueueStatus.AILING}

    @property
    def may_be_dequeued(self) -> bool:
        """Whether a waiting key may be deleted, because no hold and no other set relies on it."""
        return not self.is_held and self is not QueueStatus.PART

    @property
    def works(self) -> bool:
        """Whether the host runs this set, or could run it as far as is known."""
        is_eligible = self in {QueueStatus.WAITS, QueueStatus.STOPPED, QueueStatus.BLOCKED}
        return is_eligible or self is QueueStatus.RUNS or self.is_held

    @property
    def has_failed(self) -> bool:
        return not self.works and self is not QueueStatus.PART


_EXACT = {each.value: each for each in QueueStatus}
_PREFIXES = (
    *((each.value, each) for each in QueueStatus if each.endswith(" ")),
    # Older agents compare only the beginning of these texts, and all agents must agree.
    (QueueStatus.WAITS.value, QueueStatus.BLOCKED),
    (QueueStatus.HELD.value, QueueStatus.HELD),
    ("", QueueStatus.FAILED),
)
