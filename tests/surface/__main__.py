"""Records the public surface of releases."""

import argparse
import subprocess
import tempfile

from tests.surface import HERE, ROOT, facts

parser = argparse.ArgumentParser(prog="python -m tests.surface", description=__doc__)
parser.add_argument("commits", nargs="+", metavar="COMMIT")
for given in parser.parse_args().commits:
    name = ["git", "rev-parse", "--short=7", f"{given}^{{commit}}"]
    commit = subprocess.check_output(name, cwd=ROOT, text=True).strip()
    with tempfile.TemporaryDirectory() as tree:
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
        found = sorted(facts(tree, "declared") | facts(tree, "observed"))
    file = HERE / "releases" / f"{commit}.txt"
    file.write_text("\n".join([f"# Written by: {parser.prog} {commit}", *found, ""]))
    print(f"{file.relative_to(ROOT)}: {len(found)} facts")
