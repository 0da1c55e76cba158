"""Builds the Debian packages of earlier releases from git, for the tests that upgrade from them.

    python -m tests.hosts.package.earlier [COMMIT]...

builds the packages ahead of time, and prints their paths. The default is the previous release,
which is the only one that `make test-system` needs. Each commit is built once, with its own
`make deb`, and stays in the user's cache.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compatibility.upgrade import history
from tests.support.paths import cache

_OF_AN_OUTER_MAKE = ("MAKEFLAGS", "MFLAGS", "MAKELEVEL")


class BuildFailed(Exception):
    """`make deb` of an earlier release has failed. The message ends with its output."""


def package_of(commit: str) -> Path:
    """Return the raftd_*.deb of a commit, and build it unless it is in the cache.

    python3-raftd_*.deb is in the same directory. If git does not have the commit, the running test
    is skipped or fails, as `history.require` decides.
    """
    history.require(commit)
    directory = cache() / f"package-{commit}"
    directory.parent.mkdir(parents=True, exist_ok=True)
    with directory.with_name(f"{directory.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # One process builds the packages while the others wait.
        if not directory.is_dir():
            _build(commit, directory)
    (package,) = directory.glob("raftd_*.deb")
    return package


def _build(commit: str, directory: Path) -> None:
    """Build the packages into `directory`, which appears only when they are complete."""
    with tempfile.TemporaryDirectory(prefix=f"{directory.name}.new", dir=directory.parent) as work:
        tree, programs = Path(work, "tree"), Path(work, "bin")
        tree.mkdir()
        history.extract(commit, tree)
        # `make deb` runs lintian if it finds it. A release has passed that check already, and a
        # newer lintian must not fail a commit that can no longer be changed.
        programs.mkdir()
        (programs / "lintian").symlink_to(shutil.which("true") or "/bin/true")
        environment = {k: v for k, v in os.environ.items() if k not in _OF_AN_OUTER_MAKE}
        environment["PATH"] = f"{programs}:{os.environ['PATH']}"
        done = subprocess.run(
            ["make", "deb"],
            cwd=tree,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            check=False,
        )
        if done.returncode != 0:
            ending = "\n".join(done.stdout.splitlines()[-40:])
            raise BuildFailed(f"`make deb` of commit {commit} has failed:\n{ending}")
        (tree / "dist").rename(directory)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.hosts.package.earlier",
        description="Build the Debian packages of earlier releases, unless they are cached.",
    )
    parser.add_argument("commits", nargs="*", default=[history.PREVIOUS], metavar="COMMIT")
    for commit in parser.parse_args().commits:
        if reason := history.why_missing(commit):
            sys.exit(f"{parser.prog}: {reason}")
        try:
            print(package_of(commit))
        except BuildFailed as error:
            sys.exit(f"{parser.prog}: {error}")


if __name__ == "__main__":
    main()
