"""`raftctl lock`: runs a command on one host at a time."""

from __future__ import annotations

import fcntl
import os
import sys

import click

from raftctl import child, discovery, failure, margins, ttl
from raftctl.completion import complete_files, complete_locks
from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
from raftctl.options import Runner, pass_session
from raftctl.session import Session
from raftctl.text import clean
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.calls import Wish
from raftd.client.locks import AsyncLock
from raftd.client.pool import Pool
from raftd.errors import CallFailed, LeaseLost, OutcomeUnknown

_NOTES = """COMMAND finds its token in RAFTD_LOCK_TOKEN. Each later holder has a larger one.
Pass it to whatever can refuse an older one, such as `kv put --held`. Only this
helps in two cases: if raftctl itself was stopped (SIGSTOP) while others got the
lock, or if raftctl was killed and processes that COMMAND has started go on, on
a host that is cut off.

Write sudo before raftctl, not into COMMAND: only root can stop what root runs."""


@click.command(
    cls=Runner,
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
    help="Let N have the lock at a time (1). All must give the same N.",
)
@click.option(
    "--wait",
    type=ttl.seconds_or_0,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Give up if others have the lock for this long, such as 30s. 0: do not wait.",
)
@pass_session
def lock(
    session: Session, name: str, command: tuple[str, ...], holders: int, wait: int | None
) -> int:
    """Run COMMAND while no other host has the lock NAME.

    Everybody who wants the lock gets it in turn. As with flock(1), it is held as long as COMMAND or
    any process that has inherited its files is alive, and is free a moment later. raftctl waits for
    all of them, and ends with the status of COMMAND, or 128 + N if signal N has ended it.

    Elections and restarts of raftd do not disturb COMMAND. If this host is cut off, or its raftd no
    longer answers, COMMAND and what it has started get SIGTERM after about 10 seconds, and SIGKILL
    4 seconds later. Only then can another host get the lock. If raftctl is killed, COMMAND is
    killed with it.
    """
    if not name:
        raise click.UsageError("NAME is empty.")
    pool = Pool(
        BlockingNetwork(), discovery.find(session.node, session.socket), None, session.seconds
    )
    process = f"{os.getpid()} {os.path.basename(command[0])}"  # noqa: PTH119
    try:
        held = run(
            AsyncLock.open(
                pool, margins.TERM_S, None, Wish(os.fsencode(name), process, holders, file=True)
            )
        )
        files = held.take_files()
        fcntl.flock(files[0], fcntl.LOCK_EX)
        if not _acquire(held, name, wait):
            run(held.aclose())
            sentence = f'others have the lock "{name}": `raftctl locks` shows who'
            raise Failure(sentence, ExitCode.LOCK_TAKEN)
    except LeaseLost as error:
        sentence = f"lost its place in the queue: {error.reason}; {command[0]} was not started"
        raise Failure(sentence, ExitCode.LOCK_LOST) from error
    except OutcomeUnknown as error:  # if there is a lease now, it ends
        sentence = "no quorum: there was no answer in time; `raftctl status` shows who is missing"
        raise Failure(sentence, ExitCode.NO_QUORUM) from error
    except CallFailed as error:
        raise failure.of_call_failed(error) from error
    try:
        status = child.run_locked(held, files, command)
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
