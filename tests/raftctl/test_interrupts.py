"""Ctrl-C while raftctl or raftd starts."""

from __future__ import annotations

import signal
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftd.interrupts import ExitOnInterrupt
from tests.support.paths import REPOSITORY

INTERRUPT_AN_IMPORT = """
import runpy, signal, sys

class Interrupt:
    def __del__(self):  # like a callback of importlib, this cannot pass an exception on
        signal.raise_signal(signal.SIGINT)

def audit(event, arguments):
    if event == "exec" and {file!r} in getattr(arguments[0], "co_filename", ""):
        Interrupt()

signal.signal(signal.SIGINT, signal.{handler})
sys.addaudithook(audit)
"""


def launcher(program: str, how: str) -> str:
    """Return the code that starts `program` as a module, from the wheel or from the package."""
    if how == "module":
        return f"runpy.run_module({program!r}, run_name='__main__')"
    if how == "wheel":
        project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
        module, _, function = project["scripts"][program].partition(":")
        return f"from {module} import {function}; sys.exit({function}())"
    return (REPOSITORY / "packaging/bin" / program).read_text().replace("/usr/lib/raftd", ".")


def interrupted(code: str, file: str, *words: str, handler: str = "default_int_handler"):
    """Run `code`, with Ctrl-C when it loads `file`. Return its exit status and its errors."""
    prologue = INTERRUPT_AN_IMPORT.format(file=file, handler=handler)
    command = [sys.executable, "-c", prologue + code, *words]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, timeout=60, check=False)
    return done.returncode, done.stderr


@pytest.mark.system
@pytest.mark.parametrize("how", ["module", "wheel", "package"])
@pytest.mark.parametrize("program", ["raftctl", "raftd"])
def test_ctrl_c_during_the_first_imports_exits_quietly(program: str, how: str) -> None:
    assert interrupted(launcher(program, how), "click/core.py", "--version") == (130, b"")


@pytest.mark.system
def test_ctrl_c_during_the_import_of_a_command_exits_quietly() -> None:
    assert interrupted(launcher("raftctl", "wheel"), "store/kv.py", "kv", "--help") == (130, b"")


@pytest.mark.system
def test_an_ignored_sigint_stays_ignored() -> None:
    code = launcher("raftctl", "wheel")
    assert interrupted(code, "click/core.py", "--version", handler="SIG_IGN") == (0, b"")


def test_the_handler_is_restored_and_other_threads_leave_it_alone() -> None:
    def handler_inside():
        with ExitOnInterrupt():
            return signal.getsignal(signal.SIGINT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert handler_inside() is not signal.default_int_handler
        with ThreadPoolExecutor() as threads:
            assert threads.submit(handler_inside).result() is signal.default_int_handler
    finally:
        signal.signal(signal.SIGINT, before)
