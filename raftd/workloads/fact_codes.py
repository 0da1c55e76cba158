"""`AgentFact` is a warning in an agent's report, and `CODES` defines what follows from its code.

Nodes and raftctl decide by the code, and only display the text. The codes are stored, so the
meaning of a released code never changes.
"""

from enum import StrEnum
from typing import NamedTuple


class Code(StrEnum):
    SHARED_HELPER = "shared-helper"
    """A standby could check, format or activate the holder's disk."""
    SET_REFUSED = "set-refused"
    """The agent's next start will be refused, for example because a unit could run on two hosts."""
    SET_INCOMPLETE = "set-incomplete"
    """The service may be writing to the directory on which its new disk is not mounted yet."""
    UNIT_FILE_DELETED = "unit-file-deleted"
    """After the next boot, the service could start without its disk."""
    UNIT_ENABLED = "unit-enabled"
    """A unit of the set is enabled, and only the start guard keeps it from starting at boot."""
    SHORT_TTL = "short-ttl"
    """The set has gained a service, but keeps the TTL of a set that has only addresses."""
    ADDRESS_LEFT = "address-left"
    """An address is still active, although it has left the set."""
    FILE_SYSTEM_HANGS = "file-system-hangs"
    """The agent cannot read its settings or examine the set's programs."""
    SETTINGS_NOT_IN_USE = "settings-not-in-use"
    """The settings file is invalid, was deleted, or has changed since the agent read it."""
    FILE_IGNORED = "file-ignored"
    """A file is named like the unit's settings file, but is not read."""
    CHECK_SKIPS_STANDBYS = "check-skips-standbys"
    CHECK_USES_PGREP = "check-uses-pgrep"
    UNPROTECTED = "unprotected"
    """A container or another foreign workload of the set could outlive the lock."""
    NOTIFY_FAILED = "notify-failed"
    UNCODED = ""
    """A warning about the configuration from an agent of raftd 0.7 or earlier."""


class FactKind(NamedTuple):
    finding: str
    """The code of the finding that shows the fact's text: see raftd.workloads.finding_codes."""
    can_be_muted: bool


CODES: dict[str, FactKind] = {
    Code.SHARED_HELPER: FactKind("service-setup", can_be_muted=False),
    Code.SET_REFUSED: FactKind("service-setup", can_be_muted=False),
    Code.SET_INCOMPLETE: FactKind("service-setup", can_be_muted=False),
    Code.UNIT_FILE_DELETED: FactKind("service-setup", can_be_muted=False),
    Code.UNIT_ENABLED: FactKind("service-setup", can_be_muted=True),
    Code.SHORT_TTL: FactKind("service-setup", can_be_muted=True),
    Code.ADDRESS_LEFT: FactKind("service-setup", can_be_muted=True),
    Code.FILE_SYSTEM_HANGS: FactKind("service-setup", can_be_muted=True),
    Code.SETTINGS_NOT_IN_USE: FactKind("service-setup", can_be_muted=True),
    Code.FILE_IGNORED: FactKind("service-setup", can_be_muted=True),
    Code.CHECK_SKIPS_STANDBYS: FactKind("service-setup", can_be_muted=True),
    Code.CHECK_USES_PGREP: FactKind("service-setup", can_be_muted=True),
    Code.UNPROTECTED: FactKind("service-unprotected", can_be_muted=True),
    Code.NOTIFY_FAILED: FactKind("notify-failed", can_be_muted=True),
    Code.UNCODED: FactKind("service-setup", can_be_muted=False),
}


class AgentFact(NamedTuple):
    """A problem that an agent has observed. It is stored as a JSON array."""

    code: str
    """A `Code`, or a code of a later release."""
    text: str
    """A statement for people, which follows "on NODE: "."""

    @property
    def kind(self) -> FactKind:
        """The properties of the code. An unknown code counts as no code."""
        return CODES.get(self.code, CODES[Code.UNCODED])
