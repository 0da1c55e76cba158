"""`is_timeout`: tells the failures that a stall can explain from those that it cannot."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import trio

from raftd import errors
from raftd.client.errors import TimedOut
from tests.support.daemons.client import CallError, NoAnswer
from tests.support.waiting import WaitTimeout

_TIMEOUTS = (
    *(WaitTimeout, TimeoutError, subprocess.TimeoutExpired, trio.TooSlowError),
    *(TimedOut, errors.NoQuorum, errors.OutcomeUnknown),
)


def is_timeout(error: BaseException) -> bool:
    """Return True if `error` reports only that something took too long.

    A timeout during the cleanup after a failed assertion does not count, because it would hide that
    assertion."""
    if any(_is_failed_check(each) for each in _chain(error)):
        return False
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_timeout, error.exceptions))
    if isinstance(error, CallError):
        return error.name in {"NoQuorum", "OutcomeUnknown"}
    if isinstance(error, NoAnswer):
        return isinstance(error.__cause__, TimeoutError)
    return isinstance(error, _TIMEOUTS)


def _is_failed_check(error: BaseException) -> bool:
    # pytest.fail raises Failed. It is not imported, because the benchmarks run without pytest.
    failed = isinstance(error, AssertionError) or type(error).__name__ == "Failed"
    return failed and not isinstance(error, WaitTimeout)


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yield `error`, and the exceptions that were being handled when it was raised."""
    while error is not None:
        yield error
        if isinstance(error, BaseExceptionGroup):
            for each in error.exceptions:
                yield from _chain(each)
        error = error.__context__
