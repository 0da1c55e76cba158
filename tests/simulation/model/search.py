"""Compiles a model with spin, and runs one search."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

DIRECTORY = Path(__file__).parent


class Case(NamedTuple):
    model: str
    name: str
    expected: str = ""
    """A part of the assertion that must be violated, or empty if none may be."""
    definitions: str = ""
    """Parameters for the preprocessor."""
    environment: str = ""
    """Parameters that the compiled search reads. A later value replaces an earlier one."""


def search(case, builds):
    """Return the number of states, and the violated assertion or an empty text. Compiled searches
    are kept in the directory `builds`."""
    directory = builds / f"{case.model} {case.definitions}"
    if not directory.exists():
        directory.mkdir()
        definitions = (f"-D{each}" for each in case.definitions.split())
        for command in (
            ["spin", *definitions, "-a", DIRECTORY / f"{case.model}.pml"],
            ["cc", "-O2", "-w", "-DSAFETY", "-DNOREDUCE", "-DHC4", "-o", "pan", "pan.c"],
        ):
            subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE)
    environment = os.environ | dict(each.split("=") for each in case.environment.split())
    command = ["./pan", "-m100000", "-w26", "-n", "-E"]
    said = subprocess.check_output(command, cwd=directory, env=environment, text=True)
    violated = re.search(r"assertion violated (.*) \(at depth", said)
    if not violated and (", errors: 0" not in said or re.search("not completed|too small", said)):
        sys.exit(f"the search did not come to its end:\n{said}")
    return int(float(re.search(r"(\S+) states, stored", said)[1])), violated[1] if violated else ""
