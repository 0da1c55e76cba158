"""Finds the control group of this process in the cgroup v2 hierarchy."""

from __future__ import annotations

from pathlib import Path

OWN_GROUP = "RAFTD_TESTS_CGROUP"
"""An environment variable with the group that is frozen. Booted test hosts must stay inside it."""


def own_group() -> Path:
    """Return the directory of the group. Raises OSError if cgroup v2 is not mounted."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    top = next((fields[1] for fields in mounts if fields[2] == "cgroup2"), None)
    if top is None:
        raise OSError("cgroup v2 is not mounted")
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return Path(top, next(line.removeprefix("0::/") for line in lines if line.startswith("0::")))
