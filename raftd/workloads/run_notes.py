"""`RunNote`: a start or stop of a set that the record of its last move does not show.

That record (`services.Move`) has only the starts that passed the health check, and only the stops
that the holder could store while it had the lock. Agents base decisions on it, so it stays that
way. No decision depends on a note. Its key has the agent's lease, and only its history is read.
"""

from __future__ import annotations

import json
from typing import NamedTuple

from raftd.workloads import stored_json

RUN_NOTES = "raftd/run-notes/"
"""The name of a unit follows."""
LAPSED = "it could not renew its lease in time"
"""The reason after a lost lease. It does not say whether the lease has expired."""


class RunNote(NamedTuple):
    """A run of the set on the node that writes the note. The ages count back from the write."""

    start_age_ms: int = 0
    reason: str = ""
    """Why the run has ended, or empty if it has not."""
    stop_age_ms: int = 0


def encode(note: RunNote) -> str:
    return json.dumps(note._asdict())


def decode(value: str | bytes) -> RunNote:
    """Parse a note. Missing and invalid fields get their defaults."""
    return stored_json.decode(RunNote(), value)
