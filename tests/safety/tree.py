"""A temporary copy of the source tree, in which tests run with one changed file."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.paths import REPOSITORY

NOT_COPIED = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "wheels")


@contextmanager
def copied_tree() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="raftd-mutations-") as directory:
        shutil.copytree(REPOSITORY, directory, symlinks=True, ignore=NOT_COPIED, dirs_exist_ok=True)
        yield Path(directory)


@contextmanager
def replaced(root: Path, file: str, source: str) -> Iterator[None]:
    """Give the file another text until the block ends."""
    path = root / file
    original = path.rename(root / "original")  # keeps its time, so its bytecode stays valid
    path.write_text(source)
    try:
        yield
    finally:
        original.replace(path)


def run_python(root: Path, *arguments: str, **options) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONPATH": str(root)}
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=root, env=environment, text=True, check=False, **options)
