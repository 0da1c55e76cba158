"""An agent locks its code into memory, so that it never waits for a disk to page it in."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

LOCKING = """
from raftd.memory_lock import lock_memory
warning, ballast = lock_memory(), b"x" * (32 << 20)
print(warning, open("/proc/self/smaps").read(), sep="\\n")
"""


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="needs CAP_IPC_LOCK")
@pytest.mark.parametrize("is_permitted", [True, False])
def test_all_code_is_locked_if_permitted_and_allocations_succeed_in_either_case(is_permitted):
    limited = ["prlimit", "--memlock=65536", "unshare", "--map-root-user"] * (not is_permitted)
    output = subprocess.check_output([*limited, sys.executable, "-c", LOCKING], text=True)
    assert output.startswith("cannot lock memory") != is_permitted
    code = [each.partition("VmFlags:") for each in output.split(" r-xp ")[1:]]
    code = [(text.split(), rest.split("\n")[0].split()) for text, _, rest in code if " /" in text]
    is_whole = [w[w.index("Size:") + 1] == w[w.index("Rss:") + 1] and "lo" in f for w, f in code]
    assert all(is_whole) == is_permitted
