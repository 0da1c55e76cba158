"""The source tree, and the cache of what the tests download or build."""

import os
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]


def cache() -> Path:
    base = os.environ.get("XDG_CACHE_HOME") or Path("~/.cache").expanduser()
    return Path(base) / "raftd-tests"
