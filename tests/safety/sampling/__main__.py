"""Try a random sample of mechanical mutations of the safety code against the quick tests.

A person must judge each survivor: it needs a test, shows code to delete, or is harmless.
"""

import argparse
import random
import resource
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.safety.sampling.covering import Coverage
from tests.safety.sampling.modules import MODULES
from tests.safety.sampling.mutants import Mutant, mutants_of
from tests.safety.tree import copied_tree, replaced, run_python
from tests.support.paths import REPOSITORY

RESULTS = REPOSITORY / "build/mutants"
FIRST_BATCH_S = 2
"""Most mutants fail one of the first tests, so these run before pytest imports the others."""
MEMORY_LIMIT = 4 << 30
"""An endless loop must not exhaust the machine's memory."""


def batches(tests: dict[str, float], limit_s: float) -> Iterator[dict[str, float]]:
    """Split the tests into batches of growing length, until they have taken `limit_s` in total."""
    batch: dict[str, float] = {}
    total_s = 0.0
    batch_end_s = FIRST_BATCH_S
    for name, seconds in tests.items():
        batch[name] = seconds
        total_s += seconds
        if total_s >= limit_s:
            break
        if total_s >= batch_end_s:
            yield batch
            batch = {}
            batch_end_s = 5 * total_s
    if batch:
        yield batch


def try_batch(root: Path, batch: dict[str, float]) -> tuple[str, str] | None:
    """Return the verdict and the failed test, or None if all tests pass."""
    test_limit_s = 10 + 3 * max(batch.values())
    batch_limit_s = 60 + test_limit_s + 3 * sum(batch.values())
    arguments = ("-Bm", "pytest", "-xq", "--tb=line", f"--timeout={test_limit_s}", *batch)
    try:
        run = run_python(root, *arguments, capture_output=True, timeout=batch_limit_s)
    except subprocess.TimeoutExpired:
        return "timeout", ""
    if run.returncode == pytest.ExitCode.OK:
        return None
    failures = [line for line in run.stdout.splitlines() if line.startswith(("FAILED ", "ERROR "))]
    if not failures:
        return "error", f"pytest exited with status {run.returncode}"
    verdict = "timeout" if "from pytest-timeout" in run.stdout else "caught"
    return verdict, failures[0].split()[1]


def try_mutant(
    root: Path, mutant: Mutant, tests: dict[str, float], limit_s: float
) -> tuple[str, str]:
    """Return the verdict and a detail."""
    if not tests:
        return "uncovered", "no quick test executes this line"
    passed = 0
    with replaced(root, mutant.file, mutant.source()):
        for batch in batches(tests, limit_s):
            if failure := try_batch(root, batch):
                return failure
            passed += len(batch)
    return "survived", f"{passed} of {len(tests)} tests ran"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.safety.sampling", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=100, help="the size of the sample")
    parser.add_argument("--files", default="", help="part of a path, such as ha/fence/")
    parser.add_argument("--only", type=int, nargs="+", help="numbers within the sample")
    parser.add_argument(
        "--seconds", type=float, default=60, help="the most test time for one mutant (default: 60)"
    )
    return parser.parse_args()


def main() -> None:
    options = parse_arguments()
    folder = RESULTS / f"seed-{options.seed}"
    folder.mkdir(parents=True, exist_ok=True)
    verdicts: Counter[str] = Counter()
    with copied_tree() as root:
        files = [file for file in MODULES if options.files in file]
        mutants = [m for file in files for m in mutants_of(file, (root / file).read_text())]
        random.Random(options.seed).shuffle(mutants)
        print(f"{len(files)} modules have {len(mutants)} mutants.", flush=True)
        coverage = Coverage(root, RESULTS)
        run_python(root, "-m", "pytest", "--collect-only", capture_output=True)  # compiles the tree
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT, MEMORY_LIMIT))
        for number, mutant in enumerate(mutants[: options.count], start=1):
            if options.only and number not in options.only:
                continue
            (folder / f"{number}.diff").write_text(mutant.diff())
            tests = coverage.tests(mutant.file, mutant.lines)
            verdict, detail = try_mutant(root, mutant, tests, options.seconds)
            verdicts[verdict] += 1
            place = f"{mutant.file}:{mutant.lines.start}"
            print(f"{number:3} {verdict:9} {mutant.kind:10} {place:46} {detail}", flush=True)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))
    print(f"The patches are in {folder.relative_to(REPOSITORY)}.")


if __name__ == "__main__":
    main()
