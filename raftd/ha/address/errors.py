"""The error for a floating address that cannot be assigned to this host."""

from __future__ import annotations

# These repeat values of raftd.ha.base.exit_codes.ExitCode, which is slow to import.
OK = 0
FAILED = 1
USAGE = 2
REFUSED = 6


class AddressError(Exception):
    """The address cannot be assigned. The program logs the message and exits with `code`."""

    def __init__(self, message: str, code: int = REFUSED) -> None:
        super().__init__(message)
        self.code = code
