"""`is_dangerous` recognizes the warnings in an agent's report that no mute may hide.

Agents of all releases store their warnings as sentences. The phrases below identify the dangerous
ones, so they must never change.
"""

UNGUARDED_HELPER = "can run without the lock"
"""A standby could check, format or activate the holder's disk."""
REFUSED_SET = "the agent's next start will be refused"
"""A part of the set could run on two hosts."""
DELETED_UNIT_FILE = "changes the set at the next boot"
"""The service could then start without its disk."""
INCOMPLETE_SET = "its set has grown"
"""The service may be writing to the directory on which its new disk is not mounted yet."""

_PHRASES = (UNGUARDED_HELPER, REFUSED_SET, DELETED_UNIT_FILE, INCOMPLETE_SET)


def is_dangerous(warning: str) -> bool:
    """Return whether `Report.settings`, or one of `Report.warnings`, is a danger to data."""
    return any(phrase in warning for phrase in _PHRASES)
