"""Checks the models in this directory with spin, and that each fails without any one of its rules.

The search is exhaustive within the bounds of each case. spin keeps a hash of each state, so it can
miss one with a very small probability.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.simulation.model import promises, sessions
from tests.simulation.model.search import search


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.model", description=__doc__)
    parser.add_argument("only", nargs="?", default="", help="the cases with this in their name")
    only = parser.parse_args().only
    if not shutil.which("spin") or not shutil.which("cc"):
        sys.exit("This needs spin and a C compiler: apt install spin gcc")
    failures = 0
    with tempfile.TemporaryDirectory() as builds:
        for case in (*promises.cases(), *sessions.cases()):
            name = f"{case.model}: {case.name}"
            if only in name:
                states, violated = search(case, Path(builds))
                is_right = case.expected in violated and bool(case.expected) == bool(violated)
                failures += not is_right
                found = f"violates {violated[:40]}" if violated else "no violation"
                print(f"{'ok' if is_right else 'WRONG':5} {name:56} {states:>11,} states  {found}")
                sys.stdout.flush()
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
