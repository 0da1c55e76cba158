"""The entries that record which replicated disks an elected unit uses.

An entry has the key `keys.disks_of(unit)` + disk, and no lease. Agents and replica daemons only add
entries. `raftctl disks separate` and the removal of the disk delete them.
"""

from __future__ import annotations

from collections.abc import Mapping
from shlex import join

AT_START, ON_DEMAND = "at start", "on demand"
"""The values: the disk is mounted when the set starts, or only for a job or a triggered service.
Any other value counts as AT_START, which is stricter."""


def lacking(wanted: Mapping[str, str], present: Mapping[str, str]) -> list[str]:
    """Return the `wanted` disks that are not `present`, or that would be mounted too late."""
    disks = []
    for disk, when in sorted(wanted.items()):
        is_too_late = present.get(disk) == ON_DEMAND and when != ON_DEMAND
        if disk not in present or is_too_late:
            disks.append(disk)
    return disks


def advice(unit: str, disk: str) -> str:
    """Describe a set that lacks a disk, and both remedies."""
    return (
        f"its data is on the disk {disk}, which its unit does not mount. Add RequiresMountsFor="
        f" and reload systemd, or give `--disk {disk}` to `raftctl units set` or `add`. To run it"
        f" without that data, use `{join(['raftctl', 'disks', 'separate', disk, unit])}`"
    )
