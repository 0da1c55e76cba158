"""The entry point of raftd-elect@UNIT. It does not import click, which would cost each agent memory
and startup time. raftctl.commands.ha.elect handles options and usage errors."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from raftd.ha.agent import eligibility, node_search, valid_settings
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.election import Election
from raftd.ha.agent.lock import SignallingNetwork
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.states import State
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.systemd.unit import elected_name
from raftd.memory_lock import lock_memory

_ELIGIBILITY = "RAFTD_ELECT_FITNESS"
"""A reload must not make a broken host eligible, so this variable carries its failures over."""
_TOKEN = "RAFTD_ELECT_TOKEN"  # noqa: S105 - a fencing token is no secret
"""This variable passes `Tenure.token` to the successor in a reload."""
_WARNED = "RAFTD_ELECT_UNLOCKED"
"""Set once the journal says that memory cannot be locked, so that a reload does not repeat it."""


def main(unit: str) -> int:
    """Run `raftctl elect UNIT`, and return the exit status."""
    try:
        run_agent(elected_name(unit), None, None)
    except Failure as failure:
        with suppress(OSError):
            print(f"raftctl: {clean(str(failure))}", file=sys.stderr)
        return failure.code
    return ExitCode.OK


def run_agent(name: str, node: str | None, socket: str | None, *, only_stops: bool = False) -> None:
    """Run the agent until it stops. Raises Failure if it refuses its set or its settings."""
    queue = Queue(name, node, socket, SignallingNetwork())
    host = Host()
    files = Files(name)
    queue.locate_with(lambda: node_search.locate(node, host.programs))
    # Without any valid settings, a holder continues with the times and the fence of its lease.
    saved_lease = files.load_lease()
    chosen = settings.Settings()
    if saved_lease is not None:
        chosen = settings.Settings(saved_lease.margins, pins_ttl=True)
    problem = None
    try:
        chosen = valid_settings.choose(queue, files, host.log)
        node_search.check_choice(node, socket)
    except Failure as failure:  # raised later, because the set may be running here
        problem = failure
    try:
        agent = Agent(chosen, queue, host, files)
    except Failure as failure:  # The set must be left as it is.
        if only_stops:
            return
        host.status(str(failure))
        raise
    inherited_eligibility = os.environ.pop(_ELIGIBILITY, "")
    agent.set_eligibility(eligibility.decode(inherited_eligibility))
    inherited_token = os.environ.pop(_TOKEN, "0")
    agent.tenure.inherit_token(int(inherited_token))
    if (warning := lock_memory()) and _WARNED not in os.environ:
        os.environ[_WARNED] = "1"
        host.log(f"<5>{warning}")
    if only_stops:
        Election(agent).finish()
    else:
        Election(agent).run(problem)
    if agent.state is State.REPLACED:
        os.environ[_ELIGIBILITY] = eligibility.encode(agent.eligibility)
        os.environ[_TOKEN] = str(agent.tenure.token)
        _reexecute(host)
    queue.close()


def _reexecute(host: Host) -> None:
    """Replace this process. If that fails, the process exits, and systemd starts a new agent."""
    words = sys.orig_argv if sys.argv[0].endswith(".py") else sys.argv
    host.join_threads()  # the log may have received a last line
    host.turns.keep_across_exec()
    try:
        os.execvp(words[0], words)  # noqa: S606
    except OSError as error:
        raise Failure(f"cannot execute {words[0]}: {error.strerror}") from None
