"""`DrainNote`: why a node is drained. The history of its key shows who wrote it, and when.

The note is separate from the key under DRAINED, whose value the node compares and rewrites. It
identifies one drain, so a note that is left over never describes a later drain.
"""

from __future__ import annotations

import json
from typing import NamedTuple

from raftd.workloads import stored_json

DRAIN_NOTES = "raftd/drain-notes/"
"""The name of a node follows."""
MAX_REASON = 200
"""The maximum number of characters in a reason."""


class DrainNote(NamedTuple):
    drain: int = 0
    """The revision that created the node's key under DRAINED."""
    began: int = 0
    """The revision at which the command began. It requests moves before it drains the node."""
    for_reboot: bool = False
    reason: str = ""
    """The administrator's text."""
    sudo_user: str = ""
    """The user who ran the command through sudo, according to the command's environment."""


def encode(note: DrainNote) -> str:
    return json.dumps(note._asdict())


def decode(value: str | bytes) -> DrainNote:
    """Parse a note. Missing and invalid fields get their defaults."""
    return stored_json.decode(DrainNote(), value)
