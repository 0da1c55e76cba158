"""The public surface of each release, as a list of facts that must stay true.

    python -m tests.compatibility.surface COMMIT      writes releases/COMMIT.txt

declared.py and observed.py print the facts of the tree in which they run, so they must work with
every release. superseded.txt has the facts of a release that a later one contradicts.
"""

import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent


def facts(tree, script):
    command = [sys.executable, HERE / f"{script}.py"]
    environment = os.environ | {"PYTHONPATH": str(tree)}
    return set(subprocess.check_output(command, cwd=tree, env=environment, text=True).splitlines())


def recorded(file):
    return {line for line in file.read_text().splitlines() if line and not line.startswith("#")}


def breaks(before, now):
    """What is gone, and what a call that existed before demands in addition."""
    gone = [f"gone: {fact}" for fact in before - now if " needs " not in fact]
    new = [f"new: {fact}" for fact in now - before if fact.partition(" needs ")[0] in before]
    return sorted(gone + new)
