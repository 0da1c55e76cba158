"""The public surface of the latest release, as a list of facts that must stay true.

    python -m tests.compatibility.surface COMMIT      writes released.txt

declared.py and observed.py print the facts of the tree in which they run. removed.txt lists the
released facts that the current version deliberately removes.
"""

import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
RELEASED = HERE / "released.txt"
REMOVED = HERE / "removed.txt"


def facts(tree):
    return _printed(tree, "declared") | _printed(tree, "observed")


def _printed(tree, script):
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
