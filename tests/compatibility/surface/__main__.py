"""Records the public surface of releases."""

import argparse
import subprocess
import tempfile

from tests.compatibility.surface import HERE, facts
from tests.support.paths import REPOSITORY

parser = argparse.ArgumentParser(prog="python -m tests.compatibility.surface", description=__doc__)
parser.add_argument("commits", nargs="+", metavar="COMMIT")
for given in parser.parse_args().commits:
    name = ["git", "rev-parse", "--short=7", f"{given}^{{commit}}"]
    commit = subprocess.check_output(name, cwd=REPOSITORY, text=True).strip()
    with tempfile.TemporaryDirectory() as tree:
        archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY)
        subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
        found = sorted(facts(tree, "declared") | facts(tree, "observed"))
    file = HERE / "releases" / f"{commit}.txt"
    file.write_text("\n".join([f"# Written by: {parser.prog} {commit}", *found, ""]))
    print(f"{file.relative_to(REPOSITORY)}: {len(found)} facts")
