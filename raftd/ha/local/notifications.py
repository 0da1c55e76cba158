"""`Notifications`: runs the `notify` command after this host has started or stopped the set.

The commands run one at a time, in the order of their events. The state is saved in /run, so the
next agent process repeats a command that a crash has interrupted, and no other.
"""

from __future__ import annotations

import json
from functools import partial
from typing import NamedTuple

from raftd.ha.local.command import Command, execute_redacted
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.settings import Settings
from raftd.workloads import stored_json

START = "start"
STOP = "stop"
_MAX_PENDING = 6
"""Beyond this, a new event and the one before it cancel each other."""


class _State(NamedTuple):
    last: str
    """The most recent event."""
    pending: tuple[str, ...] = ()
    """The events whose commands have not finished, oldest first."""
    node: str = ""
    """The node's name, which cannot be requested if the node is down when the set stops."""
    failure: str = ""
    """How the last command has failed, or an empty string."""


class Notifications:
    """Queues the events of one set, and runs their commands. Call `poll` often; it never blocks."""

    def __init__(self, unit: str, settings: Settings, host: Host, files: Files) -> None:
        self._unit = unit
        self._settings = settings
        self._host = host
        self._files = files
        self._command: Command | None = None
        self._deadline = 0.0
        # Unless a state was saved, the open start guard shows that this host runs the set.
        self._state = _State(last=START if files.permits() else STOP)
        if settings.notify:
            self._update(stored_json.decode(self._state, files.state("notify")))
        else:
            files.save_state("notify", "")

    @property
    def failure(self) -> str:
        """How the last command has failed, or an empty string."""
        return self._state.failure

    @property
    def is_busy(self) -> bool:
        """Whether a command is running or waiting to run."""
        return bool(self._state.pending)

    def clear_failure(self) -> None:
        if self.failure:
            self._update(self._state._replace(failure=""))

    def add(self, event: str, node: str) -> None:
        """Queue the command for an event, unless that was also the previous event. If `node` is
        empty, the last known name of the node applies."""
        if not self._settings.notify:
            return
        old = self._state
        if event == old.last:
            pending = old.pending
        elif len(old.pending) >= _MAX_PENDING:
            # Starts and stops alternate, so the queue still ends with this kind of event.
            pending = old.pending[:-1]
        else:
            pending = (*old.pending, event)
        new = old._replace(last=event, pending=pending, node=node or old.node)
        if new != old:
            self._update(new)

    def poll(self) -> None:
        """Finish the current command if it has exited or timed out, and then start the next one."""
        now = self._host.now()
        timeout_s = self._settings.notify_timeout_s
        command = self._command
        if command is not None:
            if command.has_exited():
                problem = f"status {command.status}" if command.status else ""
                self._finish(command, problem)
            elif now >= self._deadline:
                self._finish(command, f"killed after {timeout_s:g} s")

        if self._command is None and self._state.pending:
            work = partial(
                execute_redacted,
                self._settings.notify,
                RAFTD_EVENT=self._state.pending[0],
                RAFTD_UNIT=self._unit,
                RAFTD_NODE=self._state.node,
            )
            self._command = self._host.fork_hook(work)
            self._deadline = now + timeout_s

    def _finish(self, command: Command, problem: str) -> None:
        """End the command, and remove its event from the queue even if the command has failed.
        `problem` is empty after a success."""
        command.close()
        self._command = None
        pending = self._state.pending
        failure = ""
        if problem:
            reason = command.problem or problem  # The former is set if it could not be started.
            failure = f"the notify command failed for {pending[0]} ({reason})"
            self._host.log(f"<4>{failure}")  # <4> is the journal's priority of a warning.
        self._update(self._state._replace(pending=pending[1:], failure=failure))

    def _update(self, state: _State) -> None:
        """Replace the state, and save it for the agent's next process."""
        self._state = state
        self._files.save_state("notify", json.dumps(state._asdict()))
