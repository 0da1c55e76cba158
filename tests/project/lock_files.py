"""Reads the lock files in packaging/, which pin the dependencies."""

from __future__ import annotations

import re

from tests.support.paths import REPOSITORY

PACKAGING = REPOSITORY / "packaging"
PIN = re.compile(
    r"^([a-z0-9-]+)==(\S+) \\\n((?:    --hash=sha256:[0-9a-f]{64}(?: \\)?\n)+)", re.MULTILINE
)
RUN, BUILD, DEVELOP = "requirements.txt", "requirements-build.txt", "requirements-dev.txt"
BENCH = "requirements-bench.txt"


def pins(lock: str) -> dict[str, str]:
    """Return {package: version}. All requirements in the file must be pinned with hashes."""
    text = (PACKAGING / lock).read_text()
    bare = re.sub(r"^ *#.*\n", "", PIN.sub("", text), flags=re.MULTILINE).strip()
    assert bare == "", "neither unpinned requirements nor options"
    return {name: version for name, version, _ in PIN.findall(text)}
