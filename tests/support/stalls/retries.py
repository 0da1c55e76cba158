"""A pytest plugin that repeats a real-time test once if it timed out during a measured stall.

Only the exceptions that `is_timeout` lists allow a second attempt. A failed assertion never does,
so a lost write, a stale read or a split-brain always fails the run. The summary lists every
repeated test, and the stalls that were measured.
"""

from __future__ import annotations

import pytest
from _pytest.runner import runtestprotocol

from tests.support.stalls.meter import METER
from tests.support.stalls.timeouts import is_timeout

_REPEATED = "repeated after a stall"
"""The name of the property that carries the reason from an xdist worker to the summary."""
_ERRORS = pytest.StashKey[list[BaseException]]()


def pytest_sessionstart() -> None:
    METER.start()


def pytest_unconfigure() -> None:
    METER.stop()


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    if call.excinfo is not None and _ERRORS in item.stash:
        item.stash[_ERRORS].append(call.excinfo.value)


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if not item.get_closest_marker("system"):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    began = METER.now()
    item.stash[_ERRORS] = raised = []
    reports = runtestprotocol(item, log=False, nextitem=nextitem)
    del item.stash[_ERRORS]
    stalls = METER.stalls(began)
    if stalls and any(each.failed for each in reports) and raised and all(map(is_timeout, raised)):
        message = f"{type(raised[0]).__name__}: {raised[0]}".splitlines()[0][:200]
        item.user_properties.append((_REPEATED, f"{message} (stall of {max(stalls):.1f} s)"))
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    repeated = {
        report.nodeid: reason
        for reports in terminalreporter.stats.values()
        for report in reports
        for name, reason in getattr(report, "user_properties", ())
        if name == _REPEATED
    }
    stalls = METER.stalls()
    if stalls or repeated:
        terminalreporter.section("stalls of the machine")
        terminalreporter.line(
            f"stalls: {len(stalls)}, longest: {max(stalls, default=0):.1f} s,"
            f" repeated tests: {len(repeated)}"
        )
    for test, reason in repeated.items():
        terminalreporter.line(f"REPEATED {test} - {reason}", yellow=True)
