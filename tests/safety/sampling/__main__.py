"""Try a random sample of mechanical mutations of the safety code against the quick tests.

A person must judge each survivor: it needs a test, shows code to delete, or is harmless.
"""

import argparse
import os
import random
import sys
import tempfile
from collections import Counter

import pytest

from tests.safety.sampling.covering import QUICK, Coverage
from tests.safety.sampling.modules import MODULES
from tests.safety.sampling.mutants import Mutant, mutants_of
from tests.safety.sampling.trials import Trials
from tests.support.in_memory import in_memory
from tests.support.paths import REPOSITORY

RESULTS = REPOSITORY / "build/mutants"


class Sample:
    """A pytest plugin that tries the mutants in place of the usual run of the tests."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._mutants = draw(options)
        self._coverage = Coverage(RESULTS)
        self._limit_s = options.seconds
        self._folder = RESULTS / f"seed-{options.seed}"

    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        return "", "", ""  # prints nothing for a test

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("the collection has failed")
        self._folder.mkdir(exist_ok=True)
        trials = Trials(session, self._limit_s)
        verdicts: Counter[str] = Counter()
        for number, mutant in self._mutants.items():
            (self._folder / f"{number}.diff").write_text(mutant.diff())
            tests = self._coverage.tests(mutant.file, mutant.lines)
            verdict, detail = trials.judge(mutant, tests)
            verdicts[verdict] += 1
            place = f"{mutant.file}:{mutant.lines.start}"
            print(f"{number:3} {verdict:9} {mutant.kind:10} {place:46} {detail}", flush=True)
        print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))
        print(f"The patches are in {self._folder.relative_to(REPOSITORY)}.")
        return True


def draw(options: argparse.Namespace) -> dict[int, Mutant]:
    """Return the selected mutants by their numbers in the sample."""
    files = [file for file in MODULES if options.files in file]
    mutants = [m for file in files for m in mutants_of(file, (REPOSITORY / file).read_text())]
    print(f"{len(files)} modules have {len(mutants)} mutants.", flush=True)
    random.Random(options.seed).shuffle(mutants)
    sample = enumerate(mutants[: options.count], start=1)
    return {number: m for number, m in sample if not options.only or number in options.only}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.safety.sampling", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=100, help="the size of the sample")
    parser.add_argument("--files", default="", help="part of a path, such as ha/fence/")
    parser.add_argument("--only", type=int, nargs="+", help="numbers within the sample")
    parser.add_argument(
        "--seconds", type=float, default=20, help="the most CPU time for one mutant (default: 20)"
    )
    options = parser.parse_args()
    if not any(options.files in file for file in MODULES):
        parser.error(f"no module in modules.py has {options.files!r} in its path")
    os.chdir(REPOSITORY)
    sample = Sample(options)
    with tempfile.TemporaryDirectory(prefix="raftd-mutants-", dir=in_memory()) as directory:
        arguments = ["-qq", "--tb=no", f"--basetemp={directory}/tests", *QUICK]
        return pytest.main(arguments, plugins=[sample])


if __name__ == "__main__":
    sys.exit(main())
