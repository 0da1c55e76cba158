"""The error for a floating address that cannot be assigned to this host."""

from __future__ import annotations

from raftd.ha.base.exit_codes import ExitCode


class AddressError(Exception):
    """The address cannot be assigned. The program logs the message and exits with `code`."""

    def __init__(self, message: str, code: ExitCode = ExitCode.REFUSED) -> None:
        super().__init__(message)
        self.code = code
