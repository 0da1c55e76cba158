"""The feature level: what all members of the cluster support. An entry in the log raises it.

    0   the features of the first version
    1   checks: the log periodically contains the hash of the state (state_hash.py)
    2   everything that release 0.2.0 adds to the log and to the state
    3   everything that release 0.3.0 adds to them, and to the messages between nodes
    4   everything that release 0.4.0 adds to them: direct leases, and the check of a remote
        client's entry

A node that supports a level supports all below it. Once every member has reported what it supports,
the leader proposes a FEATURES entry with the highest common level. The level applies from this
entry on. An older raftd refuses the entry, and the data directory (raftd.storage.directory).

Every cluster starts at level 0, and old logs replay at their own levels. But a node submits no
write until it has applied `BASELINE` (raftd.node.requests.writes), so the code that builds commands
can assume this level. A majority is enough to reach it (raftd.node.admin.checks).

All nodes must get the same state and the same results from an entry, even during a rolling upgrade.
Any behavior that differs from that of an older raftd therefore requires a new level:

* A new command names its level (`feature_level` in kv/commands.py). A node refuses it until it has
  applied the FEATURES entry with that level: see `refusal`. This holds for commands that it would
  forward to the leader, too, and the leader need not check them again: the FEATURES entry is
  committed, so in every log it is before the command, and an older raftd stops at it.
* A changed effect or result of a command begins at its level: see `Committed.feature_level`.
* The tables change at the FEATURES entry itself: see formats.py.
"""

from __future__ import annotations

CHECKS = 1
RELEASE_0_2 = 2
RELEASE_0_3 = 3
RELEASE_0_4 = 4
BASELINE = RELEASE_0_4
"""The lowest level at which this raftd writes."""
SUPPORTED = RELEASE_0_4
FIRST_VERSIONS: dict[int, str] = {}
"""The first version of raftd that supports each level above the baseline."""


def why_below_baseline(node: str, level: int) -> str | None:
    """Return why a node that has applied only this level cannot write, or None if it can."""
    if level >= BASELINE:
        return None
    return (
        f"writes require feature level {BASELINE}, but {node} is still at level {level}: check in"
        " `raftctl status` that all members respond, have caught up, and run raftd 0.7.0 or later"
    )


def refusal(needed: int, reached: int) -> str | None:
    """Return why a command that needs level `needed` cannot be used at level `reached`, or None."""
    if needed <= reached:
        return None
    return (
        f"this command requires raftd {FIRST_VERSIONS[needed]} or later on all members, and becomes"
        " available a few seconds after the last upgrade: see `raftctl status`"
    )


def encode(level: int) -> bytes:
    """Return the payload of a FEATURES entry."""
    return bytes([level])


class NotSupported(Exception):
    """The data needs another version of raftd. It is not corrupt: the node exits, and neither skips
    nor deletes anything."""


def unknown_command(index: int, data: bytes) -> NotSupported:
    """Return the error for an unknown command. It shows only the first bytes, which identify the
    kind of command, because the others may be secret."""
    return NotSupported(
        f"entry {index} has a command in an unknown format ({len(data)} bytes, beginning with"
        f" 0x{data[:2].hex()}). It was not applied; use the version of raftd that wrote it"
    )


def decode(payload: bytes) -> int:
    """Return the level in a FEATURES entry. Raises NotSupported if this raftd lacks that level."""
    if len(payload) != 1:
        raise NotSupported("a feature level entry has an unknown format")
    if payload[0] > SUPPORTED:
        raise NotSupported(
            f"the cluster uses feature level {payload[0]}, but this raftd supports only level"
            f" {SUPPORTED}: install a newer version"
        )
    return payload[0]
