"""Show that the test of each safety rule passes, and that it fails with the rule's mutation.

The tests run in a temporary copy of the source tree, so the checkout never changes.
"""

import argparse
import sys
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from tests.safety.rules import RULES, Rule
from tests.safety.tree import copied_tree, replaced, run_python


def mutated(root: Path, rule: Rule) -> AbstractContextManager[None]:
    """Apply the rule's edit, if it has one. The trial itself injects a simulation's mutation."""
    if not rule.file:
        return nullcontext()
    return replaced(root, rule.file, rule.mutated_source(root))


def try_mutations(root: Path, rules: dict[str, Rule]) -> int:
    """Print a line for each mutation, and return the exit status."""
    tests = sorted({rule.test for rule in rules.values()})
    if run_python(root, "-m", "pytest", "-q", *tests).returncode:
        print("The tests must pass without a mutation.")
        return 1
    caught = 0
    for name, rule in rules.items():
        with mutated(root, rule):
            trial = run_python(root, "-Bm", "tests.safety.trial", name, capture_output=True)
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
    with copied_tree() as root:
        return try_mutations(root, rules)


if __name__ == "__main__":
    sys.exit(main())
