"""The exit statuses of `raftd`. The numbers are from sysexits.h, so systemd has names for them."""

from __future__ import annotations

from enum import IntEnum


class ExitStatus(IntEnum):
    """debian/raftd@.service lists the statuses after which systemd does not restart the node."""

    OK = 0
    FAILED = 1
    USAGE = 64
    DAMAGED = 65
    IO_FAILED = 74
    TRY_AGAIN = 75
    CONFIGURATION = 78


MEANINGS: dict[int, str] = {
    ExitStatus.OK: "success",
    ExitStatus.FAILED: "unexpected failure",
    ExitStatus.USAGE: "invalid command line",
    ExitStatus.DAMAGED: "data is corrupt, or from another node, cluster or raftd version",
    ExitStatus.IO_FAILED: "a file cannot be read or written, or an fsync failed",
    ExitStatus.TRY_AGAIN: "try again: disk full, no leader, or address, socket or directory in use",
    ExitStatus.CONFIGURATION: "invalid configuration, certificate or token",
}
