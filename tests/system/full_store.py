"""A client that puts keys into a real cluster on small disks until its puts are refused."""

from __future__ import annotations

import time

from tests.support.daemons.client import CallError
from tests.system.small_disk import KIND, LEAST_MB, LIMITS, mounted

DISK_MB = LEAST_MB.get(KIND, 24)
"""The reserve depends on the size of the file system, so these disks have no ballast."""
LASTING_S = 8 if KIND == "xfs" else 2
"""XFS preallocates space behind growing files, and returns it some seconds later."""


def use_small_disks(cluster):
    for node in cluster:
        node.settings["limits"] = LIMITS
        cluster.belongings.enter_context(mounted(KIND, node.data, DISK_MB))


def put_until_refused(node):
    """Put keys under junk/, and return the error that has lasted for LASTING_S."""
    refused_since = None
    with node.client() as client:
        for number in range(DISK_MB * 50):
            try:
                client.put(f"junk/{number}", "v" * 20_000)
            except CallError as error:
                refused_since = refused_since or time.monotonic()
                if time.monotonic() - refused_since > LASTING_S:
                    return error
                time.sleep(0.2)
            else:
                refused_since = None
    raise AssertionError("the puts are never refused")
