"""`raftctl lock`: runs a command on one host at a time."""

from __future__ import annotations

import fcntl
import os
import sys
from pathlib import Path

import click

from raftctl.commands.store.lock_child import run_locked
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftctl.parsing.completion import complete_files, complete_locks
from raftctl.parsing.options import WrapperCommand, pass_connection
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.calls import LockRequest
from raftd.client.locks import AsyncLock
from raftd.client.pool import Pool
from raftd.errors import CallFailed, LeaseLost, OutcomeUnknown
from raftd.ha.base import margins
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import call_errors, discovery

_NOTES = """COMMAND receives a fencing token in RAFTD_LOCK_TOKEN. Without --max, each later
holder gets a larger token. Pass the token to any resource that can reject an
outdated one, such as `kv put --held`. The token is the only protection in two
cases: if raftctl is frozen (SIGSTOP) while another host acquires the lock, or
if raftctl is killed and child processes of COMMAND keep running.

Put sudo before raftctl, not in COMMAND: only root can stop root's processes."""
_USER_SWITCHERS = {"sudo", "doas", "su", "pkexec", "run0"}


@click.command(
    cls=WrapperCommand,
    notes=_NOTES,
    examples="""
    raftctl lock backup -- /usr/local/bin/backup --all
    raftctl lock backup --wait 0 -- /usr/local/bin/backup
    raftctl lock deploy --wait 10min -- sh -c 'git pull && make install'
    """,
)
@click.argument("name", shell_complete=complete_locks)
@click.argument(
    "command", nargs=-1, required=True, type=click.UNPROCESSED, shell_complete=complete_files
)
@click.option(
    "--max",
    "holders",
    type=click.IntRange(1, 1000),
    default=1,
    metavar="N",
    help="Allow up to N holders at a time (default: 1). All callers must specify the same N.",
)
@click.option(
    "--wait",
    type=ttl.seconds_or_0,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Wait at most this long for the lock, such as 30s. Use 0 to fail immediately.",
)
@pass_connection
def lock(
    connection: CommandConnection,
    name: str,
    command: tuple[str, ...],
    holders: int,
    wait: int | None,
) -> int:
    """Run COMMAND while holding the distributed lock NAME.

    Callers acquire the lock in the order in which they requested it. As with flock(1), the lock is
    held as long as COMMAND, or any process that inherited its file descriptors, is running, and is
    released shortly afterwards. raftctl waits for all of these processes. It then exits with the
    status of COMMAND, or with 128 + N if signal N terminated COMMAND.

    Leader elections and restarts of raftd do not interrupt COMMAND. If this host is partitioned, or
    its node stops responding, COMMAND and all its descendants, including daemons, receive SIGTERM
    after about 10 seconds, and SIGKILL 4 seconds later. Only then can another host acquire the
    lock. If raftctl is killed, COMMAND is killed too.
    """
    if not name:
        raise click.UsageError("NAME is empty.")
    program = Path(command[0]).name
    if program in _USER_SWITCHERS and os.geteuid() != 0:
        raise click.UsageError(
            f"raftctl could not stop a command that {program} runs as another user, so the command"
            " could keep running after the lock is lost. Run `sudo raftctl lock` instead."
        )
    pool = Pool(
        BlockingNetwork(),
        discovery.find(connection.node, connection.socket),
        None,
        connection.seconds,
    )
    process = f"{os.getpid()} {program}"
    try:
        held = run(
            AsyncLock.open(
                pool,
                margins.TERM_S,
                None,
                LockRequest(os.fsencode(name), process, holders, file=True),
            )
        )
        files = held.take_files()
        fcntl.flock(files[0], fcntl.LOCK_EX)
        if not _acquire(held, name, wait):
            run(held.aclose())
            message = f'the lock "{name}" is already held: run `raftctl locks` to see the holder'
            raise Failure(message, ExitCode.LOCK_TAKEN)
    except LeaseLost as error:
        message = f"lost its place in the queue: {error.reason}; {command[0]} was not started"
        raise Failure(message, ExitCode.LOCK_LOST) from error
    except OutcomeUnknown as error:  # if a lease was granted, it will expire
        message = (
            "no quorum: the request timed out; run `raftctl status` to see which nodes are down"
        )
        raise Failure(message, ExitCode.NO_QUORUM) from error
    except CallFailed as error:
        raise call_errors.failure_of(error) from error
    try:
        status = run_locked(held, files, command)
    except Failure:
        run(held.aclose())
        raise
    run(held.aclose())
    return status


def _acquire(held: AsyncLock, name: str, wait: int | None) -> bool:
    if run(held.acquire(0)):
        return True
    if wait != 0 and sys.stderr.isatty():
        print(f'raftctl: waiting for the lock "{clean(name)}"', file=sys.stderr)
    return run(held.acquire(wait))
