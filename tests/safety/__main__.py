"""Show that the test of each safety rule passes, and that it fails with the rule's mutation.

The tests run in a temporary copy of the source tree, so the checkout never changes.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.safety.rules import RULES, Rule
from tests.support.paths import REPOSITORY

NOT_COPIED = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "wheels")


@contextmanager
def mutated(root: Path, rule: Rule) -> Iterator[None]:
    """Apply the rule's edit, if it has one. The trial itself injects a simulation's mutation."""
    if not rule.file:
        yield
        return
    source, path = rule.mutated_source(root), root / rule.file
    original = path.rename(root / "original")  # keeps its time, so its bytecode stays valid
    path.write_text(source)
    try:
        yield
    finally:
        original.replace(path)


def try_mutations(root: Path, rules: dict[str, Rule]) -> int:
    """Print a line for each mutation, and return the exit status."""
    run = partial(subprocess.run, cwd=root, env=os.environ | {"PYTHONPATH": str(root)}, text=True)
    tests = sorted({rule.test for rule in rules.values()})
    if run([sys.executable, "-m", "pytest", "-q", *tests]).returncode:
        print("The tests must pass without a mutation.")
        return 1
    caught = 0
    for name, rule in rules.items():
        with mutated(root, rule):
            trial = run([sys.executable, "-Bm", "tests.safety.trial", name], capture_output=True)
        caught += trial.returncode == 0
        reason = (trial.stdout or trial.stderr).strip().rpartition("\n")[2]
        print(f"{'MISSED' if trial.returncode else 'caught'}  {name:48} {reason:.90}", flush=True)
    print(f"The tests caught {caught} of {len(rules)} mutations.")
    return 0 if caught == len(rules) else 1


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.safety", description=__doc__)
    parser.add_argument("--only", default="", help="parts of names, such as agent/,fence/")
    parts = parser.parse_args().only.split(",")
    for part in parts:
        if not any(part in name for name in RULES):
            parser.error(f"no mutation in tests/safety has {part!r} in its name")
    rules = {name: rule for name, rule in RULES.items() if any(part in name for part in parts)}
    with tempfile.TemporaryDirectory(prefix="raftd-mutations-") as directory:
        shutil.copytree(REPOSITORY, directory, symlinks=True, ignore=NOT_COPIED, dirs_exist_ok=True)
        return try_mutations(Path(directory), rules)


if __name__ == "__main__":
    sys.exit(main())
