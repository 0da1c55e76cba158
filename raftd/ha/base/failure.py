"""`Failure`: an error message for the administrator, with an exit status."""

from __future__ import annotations

from typing import NoReturn

from raftd.ha.base.exit_codes import ExitCode


class Failure(Exception):
    """An error that raftctl prints to standard error before it exits with `code`."""

    def __init__(self, message: str, code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(message)
        self.code = code


class ReaderGone(Exception):
    """The reader of standard output has closed it."""


def refuse(message: str) -> NoReturn:
    raise Failure(message, ExitCode.REFUSED)
