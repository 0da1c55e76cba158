"""Runs tests with one mutant, in a fork of a pytest process that has collected all quick tests.

A new pytest process would need more time for its imports than most mutants need to fail. The fork
replaces the code of the mutated function instead, so no file changes.
"""

import gc
import importlib
import itertools
import multiprocessing
import resource
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from types import CodeType, FunctionType
from typing import NamedTuple

import pytest

from tests.safety.sampling.modules import MODULES
from tests.safety.sampling.mutants import Mutant
from tests.support.paths import REPOSITORY

MEMORY_LIMIT = 4 << 30
"""An endless loop must not exhaust the machine's memory."""


class Result(NamedTuple):
    verdict: str
    detail: str


class Trials:
    def __init__(self, session: pytest.Session, limit_s: float) -> None:
        """`limit_s` is the CPU time after which no further test starts for a mutant."""
        self._session = session
        self._items = {item.nodeid: item for item in session.items}
        self._limit_s = limit_s
        for file in MODULES:
            importlib.import_module(file.removesuffix(".py").replace("/", "."))
        gc.unfreeze()  # tests/conftest.py has hidden all objects from the garbage collector
        self._functions = [item for item in gc.get_objects() if type(item) is FunctionType]
        gc.freeze()

    def judge(self, mutant: Mutant, tests: dict[str, float]) -> Result:
        """Run the tests in their order, until one fails or takes far more than its usual time."""
        if not tests:
            return Result("uncovered", "no quick test executes this line")
        result = self._try(mutant, tests)
        if result.verdict in ("caught", "timeout"):
            control = self._try(None, {result.detail: tests[result.detail]})
            if control.verdict != "survived":
                return Result("error", f"{result.detail} also fails without the mutant")
        return result

    def _try(self, mutant: Mutant | None, tests: dict[str, float]) -> Result:
        context = multiprocessing.get_context("fork")
        receiver, sender = context.Pipe(duplex=False)
        process = context.Process(target=self._run, args=(mutant, list(tests), sender))
        process.start()
        sender.close()
        try:
            return _watch(receiver, tests)
        finally:
            process.kill()
            process.join()
            receiver.close()

    def _run(self, mutant: Mutant | None, names: list[str], sender: Connection) -> None:
        """In the fork, send "passed" or "failed" for each test, and "enough" at the time limit."""
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT, MEMORY_LIMIT))
        if mutant is not None:
            inject(mutant, self._functions)
        sender.send("ready")
        items = [self._items[name] for name in names]
        for item, following in itertools.pairwise([*items, None]):
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
            sender.send("failed" if self._session.testsfailed else "passed")
            if time.process_time() > self._limit_s:
                sender.send("enough")
                return


def _watch(receiver: Connection, tests: dict[str, float]) -> Result:
    try:
        receiver.recv()
    except EOFError:
        return Result("error", "the mutant could not be injected")
    for passed, (name, usual_s) in enumerate(tests.items()):
        if not receiver.poll(10 + 2 * usual_s):
            return Result("timeout", name)
        try:
            outcome = receiver.recv()
        except EOFError:  # the test has ended the process
            outcome = "failed"
        if outcome == "failed":
            return Result("caught", name)
        if outcome == "enough":
            return Result("survived", f"{passed} of {len(tests)} tests ran")
    return Result("survived", f"all {len(tests)} tests ran")


def inject(mutant: Mutant, functions: list[FunctionType]) -> None:
    """Give the mutated function its new code. `functions` must include that function."""
    path = str(REPOSITORY / mutant.file)
    old_codes = _codes(mutant.original, path, mutant.function)
    new_codes = _codes(mutant.source(), path, mutant.function)
    # A property's getter and setter have the same name.
    replacements = dict(zip(old_codes, new_codes, strict=True))
    targets = [
        function
        for function in functions
        if function.__code__.co_filename == path and function.__code__ in replacements
    ]
    assert targets, f"{mutant.function} is not loaded from {path}"
    for function in targets:
        function.__code__ = replacements[function.__code__]


def _codes(source: str, path: str, name: str) -> list[CodeType]:
    module = compile(source, path, "exec", dont_inherit=True)
    return [code for code in _nested(module) if code.co_qualname == name]


def _nested(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested(constant)
