"""The exit codes of raftctl and their meanings, as shown in the help and the manual page."""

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
    ExitCode.OK: "success; also if the reader of a pipe has stopped reading (| head)",
    ExitCode.FAILED: "failed, for a reason that has no code of its own",
    ExitCode.USAGE: "wrong command line, or there are several daemons to choose from",
    ExitCode.NO_DAEMON: "there is no daemon",
    ExitCode.NO_QUORUM: "no quorum, no leader, busy, or timed out; nothing was changed",
    ExitCode.NOT_FOUND: "no such key, log entry, member, client, lock, job, service or disk",
    ExitCode.REFUSED: "refused: unsafe, or impossible at the moment",
    ExitCode.NOT_PERMITTED: "not permitted",
    ExitCode.COMPARE_FAILED: "compare failed: the key or lock was not as expected",
    ExitCode.OUTCOME_UNKNOWN: "outcome unknown: it may still be done; look before you try again",
    ExitCode.NOT_DUE: "once: the job has run already, here or on another host",
    ExitCode.LOCK_TAKEN: "lock: others had the lock until the time was over (--wait)",
    ExitCode.LOCK_LOST: "lock: the lock was lost, and the command was stopped",
    ExitCode.CANNOT_RUN: "lock, once: the command cannot be run",
    ExitCode.NO_COMMAND: "lock, once: there is no such command",
    ExitCode.INTERRUPTED: "interrupted by Ctrl-C (log tail -f: 0)",
    ExitCode.CANNOT_TELL: "once: it is not known whether the job may run here",
}


def as_help() -> str:
    return "\n".join(f"  {code:3d}  {meaning}" for code, meaning in MEANINGS.items())
