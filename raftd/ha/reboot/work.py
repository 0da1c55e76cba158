"""Finds work on this host that a reboot must wait for: inhibitor locks and running jobs."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.session import Session
from raftd.ha.jobs import claims, losses
from raftd.ha.reboot.this_host import RebootHost

_ONCE = re.compile(r"^ExecCondition=.*raftctl\b.* once ", re.MULTILINE)


def unfinished(session: Session, host: RebootHost) -> Iterator[str]:
    """Yield a message for each inhibitor lock or job that blocks a reboot. Raises Failure.

    A job that requested the reboot itself is ignored."""
    yield from _inhibitors(host.inhibitors())
    for name in (*_services(host.busy_services()), *_commands(session)):
        yield f"the job {name} is running on this host"


def _inhibitors(answer: str) -> Iterator[str]:
    """Yield a message for each inhibitor lock that blocks a shutdown.

    `systemctl reboot --check-inhibitors=yes` is no substitute: it also refuses while a user is
    logged in, such as the one who ran sudo."""
    for what, who, why, mode, _, pid in json.loads(answer)["data"][0] if answer else ():
        if "shutdown" in what.split(":") and mode.startswith("block"):
            yield f'"{who}" (process {pid}) inhibits a shutdown: {why}'


def _services(shown: str) -> Iterator[str]:
    for block in filter(_ONCE.search, shown.split("\n\n")):
        unit = dict(re.findall(r"^(\w+)=(.*)$", block, re.MULTILINE))
        if unit["InvocationID"] != os.environ.get("INVOCATION_ID"):
            yield unit["Id"]


def _commands(session: Session) -> Iterator[str]:
    for name in claims.names(session):
        try:
            run = claims.last_run(session, name)
        except Failure as failure:
            if failure.code != ExitCode.FAILED:
                raise
            continue  # the key is not a job record
        if run and losses.is_alive(run) and run.process.partition(":")[2] not in _ancestors():
            yield name


def _ancestors() -> Iterator[str]:
    pid = str(os.getppid())
    with suppress(OSError):  # there is no process 0
        while True:
            yield pid
            pid = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1].decode()
