"""The exit codes of raftctl and their meanings, as shown in the manual page."""

from __future__ import annotations

import enum


class ExitCode(enum.IntEnum):
    OK = 0
    FAILED = 1
    USAGE = 2
    NO_DAEMON = 3
    NO_QUORUM = 4
    NOT_FOUND = 5
    REFUSED = 6
    NOT_PERMITTED = 7
    COMPARE_FAILED = 8
    OUTCOME_UNKNOWN = 9
    NOT_DUE = 123
    """Not 1, because Python exits with 1 if the installation is broken. That must not be mistaken
    for `once` reporting that the job has already run."""
    LOCK_TAKEN = 124
    LOCK_LOST = 125
    CANNOT_RUN = 126
    NO_COMMAND = 127
    """124 to 127 are for `lock` and `once`, which otherwise exit with the status of their command.
    timeout(1) and shells use the same range."""
    INTERRUPTED = 130
    """128 + SIGINT, as in shells. `log tail -f` exits with 0: Ctrl-C is how it normally ends."""
    CANNOT_TELL = 255
    """systemd silently skips a service if ExecCondition= exits with any status from 1 to 254."""


MEANINGS = {
    ExitCode.OK: "success, or the reader of a pipe stopped reading (| head)",
    ExitCode.FAILED: "general error",
    ExitCode.USAGE: "invalid command line, or several nodes run here and none was selected",
    ExitCode.NO_DAEMON: "cannot connect to the daemon",
    ExitCode.NO_QUORUM: "no quorum, no leader, busy, or timed out; nothing was changed",
    ExitCode.NOT_FOUND: "no such key, log entry, member, client, lock, job, service or disk",
    ExitCode.REFUSED: "refused: the operation is unsafe or currently impossible",
    ExitCode.NOT_PERMITTED: "permission denied",
    ExitCode.COMPARE_FAILED: "compare failed: the key or lock was not as expected",
    ExitCode.OUTCOME_UNKNOWN: "outcome unknown: it may still take effect; check before retrying",
    ExitCode.NOT_DUE: "once: the job has already run or is still running, on any host",
    ExitCode.LOCK_TAKEN: "lock: timed out waiting for the lock (--wait)",
    ExitCode.LOCK_LOST: "lock: the lock was lost, and the command was stopped",
    ExitCode.CANNOT_RUN: "lock, once: the command cannot be executed",
    ExitCode.NO_COMMAND: "lock, once: command not found",
    ExitCode.INTERRUPTED: "interrupted by Ctrl-C (log tail -f exits with 0)",
    ExitCode.CANNOT_TELL: "once: an error, or a manual start while the job is running",
}
