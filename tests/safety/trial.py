"""`python -m tests.safety.trial NAME` runs the test of one rule in a mutated source tree.

It exits with status 0 only if the test catches the mutation. Its last line of output is the reason.
"""

import sys
from contextlib import ExitStack
from importlib import import_module

import pytest

from tests.safety.rules import RULES, Rule

ACCIDENTS = (
    *("AttributeError", "ImportError", "ModuleNotFoundError", "NameError", "SyntaxError"),
    *("TypeError", "UnboundLocalError", "unexpected exception", "Failed: Timeout"),
)
"""A failure that mentions one of these indicates a broken mutation, not a violated rule."""


class Trial:
    """A pytest plugin. It ignores errors during the collection and in synchronous fixtures."""

    def __init__(self, rule: Rule) -> None:
        self._rule = rule
        self.failure = ""

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self):
        with ExitStack() as stack:
            if self._rule.simulation:
                mutations = import_module("tests.simulation.mutations")  # a slow import
                stack.enter_context(mutations.applied(mutations.find(self._rule.simulation)))
            return (yield)

    def pytest_exception_interact(self, call):
        if call.when == "call":
            self.failure = _describe(call.excinfo.value)


def _describe(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(map(_describe, error.exceptions))
    return f"{type(error).__name__}: {error}".splitlines()[0]


def main(rule: Rule) -> int:
    trial = Trial(rule)
    status = pytest.main(["-q", "--tb=no", rule.test], plugins=[trial])
    print(trial.failure or ("the test did not run" if status else "the test passed"))
    has_failed = status == pytest.ExitCode.TESTS_FAILED and trial.failure
    return 0 if has_failed and not any(each in trial.failure for each in ACCIDENTS) else 1


if __name__ == "__main__":
    sys.exit(main(RULES[sys.argv[1]]))
