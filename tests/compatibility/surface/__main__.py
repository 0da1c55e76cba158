"""Records the public surface of a release."""

import argparse
import subprocess
import tempfile

from tests.compatibility.surface import RELEASED, facts
from tests.support.paths import REPOSITORY

parser = argparse.ArgumentParser(prog="python -m tests.compatibility.surface", description=__doc__)
parser.add_argument("commit", metavar="COMMIT")
name = ["git", "rev-parse", "--short=7", f"{parser.parse_args().commit}^{{commit}}"]
commit = subprocess.check_output(name, cwd=REPOSITORY, text=True).strip()
with tempfile.TemporaryDirectory() as tree:
    archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY)
    subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
    released = sorted(facts(tree))
RELEASED.write_text("\n".join([f"# Written by: {parser.prog} {commit}", *released, ""]))
print(f"{RELEASED.relative_to(REPOSITORY)}: {len(released)} facts")
