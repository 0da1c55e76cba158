"""Checks promises.pml with spin, and then that it fails without each of its rules.

The search is exhaustive within the bounds of each case. spin keeps a hash of each state, so it can
miss one with a very small probability.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

MODEL = Path(__file__).with_name("promises.pml")
THREE = "LOG=2 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=7"
GROWING = "LOG=2 TERMS=2 OLD_VOTERS=3 NEW_VOTERS=7"
SAFE = {
    "three voters": THREE,
    "a learner becomes the third voter": GROWING,
    "three voters become one": "LOG=2 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=4",
    "a longer log, without reads": "LOG=3 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=4 WITHOUT_READS",
    "three terms": "LOG=1 TERMS=3 OLD_VOTERS=7 NEW_VOTERS=7",
}
STALE_READ = "read_index>=needed"
LOST_ENTRY = "shown_term"
UNSAFE = {
    "NO_READ_RULE": (THREE, STALE_READ),
    "NO_NEW_REPORT": (THREE, STALE_READ),
    "NO_SAVED_IN_REPORT": (THREE, STALE_READ),
    "NO_TERM_OF_WITNESS": (THREE, STALE_READ),
    "NO_SAVE_BEFORE_PROMISE": (THREE, LOST_ENTRY),
    "NO_TERM_OF_ENTRY": (THREE, LOST_ENTRY),
    "NO_MAJORITY_FOR_PROMISE": ("LOG=2 TERMS=2 OLD_VOTERS=4 NEW_VOTERS=4", LOST_ENTRY),
}


def search(definitions):
    """Returns the number of states, and the violated assertion or an empty text."""
    with tempfile.TemporaryDirectory() as directory:
        for command in (
            ["spin", *(f"-D{each}" for each in definitions.split()), "-a", MODEL],
            ["cc", "-O2", "-w", "-DSAFETY", "-DNOREDUCE", "-DHC4", "-o", "pan", "pan.c"],
            ["./pan", "-m100000", "-w26", "-n", "-E"],
        ):
            ended = subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE)
    said = ended.stdout.decode()
    violated = re.search(r"assertion violated (.*) \(at depth", said)
    if not violated and (", errors: 0" not in said or re.search("not completed|too small", said)):
        sys.exit(f"the search did not come to its end:\n{said}")
    return int(float(re.search(r"(\S+) states, stored", said)[1])), violated[1] if violated else ""


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.model", description=__doc__)
    parser.add_argument("only", nargs="?", default="", help="the cases with this in their name")
    only = parser.parse_args().only
    if not shutil.which("spin") or not shutil.which("cc"):
        sys.exit("This needs spin and a C compiler: apt install spin gcc")
    cases = [(name, definitions, "") for name, definitions in SAFE.items()]
    cases += [(rule, f"{bounds} {rule}", expected) for rule, (bounds, expected) in UNSAFE.items()]
    failures = 0
    for name, definitions, expected in cases:
        if only in name:
            states, violated = search(definitions)
            is_right = expected in violated and bool(expected) == bool(violated)
            failures += not is_right
            found = f"violates {violated[:60]}" if violated else "no violation"
            print(f"{'ok' if is_right else 'WRONG':5} {name:34} {states:>11,} states  {found}")
            sys.stdout.flush()
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
