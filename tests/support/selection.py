"""A pytest plugin that keeps `make test` independent of the speed of the machine.

`make test` runs the tests without a marker, and those marked `smoke` or `safety` (see
tests/safety). `make test-long` runs the others:

    system   uses real processes, sockets or time
    long     is deterministic, but takes much CPU time (many seeds or examples)

A test without `system` runs in virtual time, even if it does not ask for `autojump_clock`. It fails
if it sleeps, connects a socket, races a worker thread against the clock, or starts a process other
than the tools in `TOOLS`. In a test with `system`, trio's clock is real, but stops during stalls.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.scheduler.scheduler import Scheduler
from tests.support.paths import REPOSITORY
from tests.support.stalls.meter import METER, RunningClock

SYSTEM_DIRECTORIES = (
    "compatibility/upgrade/live",
    "hosts/fence",
    "hosts/package",
    "raftd/transport",
    "system",
)
SYSTEM_FIXTURES = {"daemon", "live_path"}
"""Servers that run in a thread."""
TOOLS = {"git", "groff", "make", "openssl", "raftd-elect-generator", "tar"}
"""Programs whose result does not depend on how long they take."""
LONG_TIMEOUT_S = 1200
"""For tests that are marked `long` or `system`. pyproject.toml has the limit of the others."""
_TESTS = REPOSITORY / "tests"


@pytest.hookimpl(tryfirst=True)  # before -m selects by marker
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    directories = tuple(f"{_TESTS / each}/" for each in SYSTEM_DIRECTORIES)
    for item in items:
        fixtures = getattr(item, "fixturenames", ())
        if str(item.path).startswith(directories) or SYSTEM_FIXTURES.intersection(fixtures):
            item.add_marker(pytest.mark.system)
        markers = {each.name for each in item.iter_markers()}
        if markers & {"long", "system"} and "timeout" not in markers:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))
    # The smoke tests mostly wait, so they run first, while `make check` needs a core.
    items.sort(key=lambda item: not item.get_closest_marker("smoke"))


@pytest.fixture(autouse=True)
def _deterministic_unless_marked(request: pytest.FixtureRequest) -> Iterator[None]:
    if request.node.get_closest_marker("system"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(trio._core._run, "SystemClock", partial(RunningClock, METER))
            yield
        return
    used: set[str] = set()

    def watch(owner, name, describe):
        original = getattr(owner, name)

        def watched(*arguments, **options):
            used.add(describe(*arguments, **options))
            return original(*arguments, **options)

        patch.setattr(owner, name, watched)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(trio._core._run, "SystemClock", partial(MockClock, autojump_threshold=0))
        watch(time, "sleep", _describe_sleep)
        watch(os, "fork", lambda: "forks")
        watch(socket.socket, "connect", lambda *_: "connects a socket")
        watch(Scheduler, "in_thread", lambda *_: "uses a worker thread")
        watch(trio.to_thread, "run_sync", lambda *_, **__: "uses a worker thread")
        watch(subprocess.Popen, "__init__", _describe_process)
        yield
    if reasons := ", ".join(sorted(filter(None, used))):
        pytest.fail(f"This test {reasons}: mark it with @pytest.mark.system.", pytrace=False)


def _describe_sleep(_seconds: float) -> str:
    is_waiting_for_a_tool = sys._getframe(2).f_globals["__name__"] == "subprocess"
    return "" if is_waiting_for_a_tool else "sleeps"


def _describe_process(_popen, args, *_, **__) -> str:
    program = Path(os.fsdecode(args[0] if isinstance(args, list | tuple) else args)).name
    return "" if program in TOOLS else f"runs {program}"
