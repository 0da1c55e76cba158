"""Fixtures for all tests."""

from __future__ import annotations

import gc
import importlib
import os
import resource
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest
import trio
from hypothesis import HealthCheck, settings

from raftd.scheduler.scheduler import Scheduler

pytest_plugins = ["tests.safety.marker", "tests.support.selection", "tests.support.stalls.retries"]

# Hypothesis uses the same examples in each run, with no deadline. `explore` tries others.
settings.register_profile("explore", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("raftd", settings.get_profile("explore"), derandomize=True, database=None)
settings.load_profile("raftd")

TASKS_SEED = int(os.environ.get("TASKS_SEED", "0"))
INHERITED = (
    *("RAFTD_LOG", "RAFTD_NODE", "RAFTD_SOCKET"),
    *("INVOCATION_ID", "JOURNAL_STREAM", "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"),
    *("FORCE_COLOR", "NO_COLOR", "PYTHONUNBUFFERED"),
)
"""Variables of a developer's shell, or of a service that runs the tests, which raftd would obey."""


@pytest.hookimpl(wrapper=True)
def pytest_collection(session):
    """The garbage collector need not search all modules and tests again and again."""
    gc.disable()
    try:
        _import_own_share(session.config)
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(10_000)
        gc.enable()


def _import_own_share(config):
    """In a new checkout, each worker would rewrite the assertions of all modules, which takes most
    of its collection. So each begins with its share, and finds the others' in __pycache__."""
    worker = getattr(config, "workerinput", None)
    if worker is None or config.args != ["tests"]:
        return
    files = sorted(config.rootpath.glob("tests/**/test_*.py"))
    for file in files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
        with suppress(Exception):  # the collection reports it
            name = ".".join(file.relative_to(config.rootpath).with_suffix("").parts)
            importlib.import_module(name)


@pytest.fixture(autouse=True, scope="session")
def _however_pytest_was_started() -> None:
    """nohup and a script's `&` ignore signals, and each child would inherit that. A handler that
    does nothing protects this process as well, and is not inherited."""
    for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM):
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, lambda *_: None)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.umask(0o022)
    for name in INHERITED:
        os.environ.pop(name, None)


@pytest.fixture(autouse=True)
def _limit_of_open_files() -> Iterator[None]:
    """Restore the limit after each test. A test may run a node in this process, which sets it."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.fixture(autouse=True)
def _check_user_is_restored() -> Iterator[None]:
    """A leaked patch that pretends to be root would pass in CI, and fail for all other users."""
    before = os.geteuid
    yield
    assert os.geteuid is before


@pytest.fixture(autouse=True)
def _order_of_tasks() -> None:
    """trio runs tasks that are ready in a random order. In virtual time, nothing else is random."""
    trio._core._run._r.seed(TASKS_SEED)


@pytest.fixture
async def scheduler() -> AsyncIterator[Scheduler]:
    async with Scheduler().open() as scheduler:
        yield scheduler
