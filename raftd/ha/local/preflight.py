"""`Preflight`: runs the administrator's `preflight` command, which tests a standby.

The result is only reported. It never makes a host ineligible, so a mistyped command cannot prevent
a failover.
"""

from __future__ import annotations

from collections.abc import Callable

from raftd.ha.local.check import Check
from raftd.ha.local.command import Command
from raftd.ha.local.contained import ContainedCommand
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.settings import preflight_check
from raftd.workloads import agents
from raftd.workloads.agents import Report


class Preflight(Check):
    """Call `poll` often while the host is a standby, and `suspend` when it no longer is.

    The first `poll` after the agent's start or a suspension runs the command. The previous result
    stays until that run has finished, so a reload does not hide a failure."""

    LABEL = "preflight command"
    STATE_KIND = "preflight"

    def __init__(self, command: str, host: Host, files: Files) -> None:
        super().__init__(preflight_check(command), host, files)
        self.suspend()

    def poll(self) -> None:
        if not self.state.began_at:
            self.reset(self._host.now())
        super().poll()

    def suspend(self) -> None:
        """Kill a running command without waiting for it, and make the next run due."""
        self.close()
        self.state.probed_at = 0.0

    def add_to(self, report: Report) -> Report:
        """Return the report with the result of the last run."""
        if self.state.problem:
            failure = self.state.problem
            return report._replace(preflight=agents.CHECK_FAILS, preflight_failure=failure)
        result = agents.CHECK_PASSES if self.has_passed else agents.CHECK_PENDING
        return report._replace(preflight=result)

    def _fork(self, work: Callable[[], object]) -> Command:
        return self._host.fork(work, ContainedCommand)


def load_preflight(command: str, host: Host, files: Files) -> Preflight | None:
    """Return the runner of the preflight command. Without a command, discard any saved result."""
    if not command:
        files.save_state(Preflight.STATE_KIND, "")
        return None
    return Preflight(command, host, files)
