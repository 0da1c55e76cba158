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
from raftd.workloads.services import fields

START, STOP = "start", "stop"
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


class Notifications:
    """Call `poll` often; it never blocks."""

    def __init__(self, unit: str, settings: Settings, host: Host, files: Files) -> None:
        self._unit = unit
        self._settings = settings
        self._host = host
        self._files = files
        self._command: Command | None = None
        self._deadline = 0.0
        self._state = _State(START if files.permits() else STOP)
        if settings.notify:
            self._update(
                self._state._replace(**fields(self._state._asdict(), files.state("notify")))
            )
        else:
            files.save_state("notify", "")

    @property
    def failure(self) -> str:
        """How the last command has failed, or an empty string."""
        return self._state.failure

    @property
    def is_busy(self) -> bool:
        return bool(self._state.pending)

    def clear_failure(self) -> None:
        if self.failure:
            self._update(self._state._replace(failure=""))

    def add(self, event: str, node: str) -> None:
        """Queue the command for an event, unless that was also the previous event."""
        old = self._state
        new = old._replace(last=event, node=node or old.node)
        if event != old.last:
            is_full = len(old.pending) >= _MAX_PENDING
            new = new._replace(pending=old.pending[:-1] if is_full else (*old.pending, event))
        if self._settings.notify and new != old:
            self._update(new)

    def poll(self) -> None:
        command, now, timeout_s = self._command, self._host.now(), self._settings.notify_timeout_s
        if command is not None and command.has_exited():
            self._finish(command, f"status {command.status}" if command.status else "")
        elif command is not None and now >= self._deadline:
            self._finish(command, f"killed after {timeout_s:g} s")
        if self._command is None and self.is_busy:
            work = partial(
                execute_redacted,
                self._settings.notify,
                RAFTD_EVENT=self._state.pending[0],
                RAFTD_UNIT=self._unit,
                RAFTD_NODE=self._state.node,
            )
            self._command, self._deadline = self._host.fork_hook(work), now + timeout_s

    def _finish(self, command: Command, problem: str) -> None:
        command.close()
        self._command, pending = None, self._state.pending
        if problem:
            problem = f"the notify command failed for {pending[0]} ({command.problem or problem})"
            self._host.log(f"<4>{problem}")
        self._update(self._state._replace(pending=pending[1:], failure=problem))

    def _update(self, state: _State) -> None:
        self._state = state
        self._files.save_state("notify", json.dumps(state._asdict()))
