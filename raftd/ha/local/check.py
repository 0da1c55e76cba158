"""`Check`: the health check of a set. Call `poll` often; it never blocks.

A probe is one attempt, such as one HTTP request. Each probe runs in a separate process, so even a
hanging name lookup cannot delay the agent. The check fails after `settings.failures` probes in a
row have failed. A service gets a grace period to warm up, in which failed probes do not count.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass

from raftd.ha.base.text import clean, cut
from raftd.ha.local.command import Command, redacted
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.probes import probe
from raftd.ha.local.settings import CheckSettings
from raftd.workloads import stored_json

_STALE_S = 15.0
"""A saved state is ignored if its next result has been overdue for this long."""
_FIRST_INTERVAL_S = 0.5
"""The longest probe interval in the grace period, so that a long interval does not delay a move."""


@dataclass
class CheckState:
    """The results of a check. All times are those of `Host.now`, and 0 means never."""

    target: str = ""
    """The command, address or URL to which these results belong."""
    began_at: float = 0.0
    """The beginning of the grace period. No probe runs without one."""
    probed_at: float = 0.0
    """When the last completed probe began."""
    passed_at: float = 0.0
    """When the last probe began that made the check pass, or kept it passing."""
    failures: int = 0
    """The probes that have failed outside the grace period since the check last passed."""
    successes: int = 0
    """The probes that have succeeded since the last failed probe."""
    problem: str = ""
    """Why the last failed probe has failed. Empty once the check passes."""
    failure: str = ""
    """Why the check counts as failed. It becomes part of the host's status in the store."""


class Check:
    """Runs the probes and counts their results. It continues the previous process's state."""

    LABEL = "health check"
    """What the journal calls this check."""
    STATE_KIND = "check"
    """The suffix of the file in /run that has the state."""

    def __init__(self, settings: CheckSettings, host: Host, files: Files) -> None:
        self.settings = settings
        self.grace_s = settings.grace_s
        """The grace period in effect, which a holder may extend."""
        self._host = host
        self._files = files
        self._work_without_stdout = probe(settings, keeps_stdout=False)
        self._work_with_stdout = probe(settings, keeps_stdout=True)
        self._probe: Command | None = None
        """The child process of the current probe."""
        self._probe_began = 0.0

        saved_fields = stored_json.valid_fields(CheckState, files.state(self.STATE_KIND))
        self.state = CheckState(**saved_fields)
        last_activity_at = max(self.state.began_at, self.state.probed_at)
        next_result_at = last_activity_at + settings.interval_s + settings.timeout_s
        if self.state.target != settings.target or host.now() > next_result_at + _STALE_S:
            self.reset()

    @property
    def has_passed(self) -> bool:
        """Whether the check has passed at any time since the last `reset`."""
        return bool(self.state.passed_at)

    @property
    def failure(self) -> str:
        """Why the check counts as failed, or an empty string."""
        return self.state.failure

    @property
    def obstacle(self) -> str:
        """Why the check does not pass, even in the grace period.

        It is empty before the first result. Once the check has passed, it is also empty until
        enough probes have failed for the check to count as failed."""
        if self.failure:
            return self.failure
        if self.has_passed:
            return ""
        return self.state.problem

    def reset(self, began_at: float = 0.0) -> None:
        """Discard all results. With `began_at`, begin a grace period, which ends early when the
        check passes. Otherwise, stop probing."""
        self.close()
        self.state = CheckState(self.settings.target, began_at)
        self._save()

    def end_grace(self) -> None:
        """End the grace period: a check whose probes have not made it pass counts as failed."""
        if self.failure != self.obstacle:
            self.state.failure = self.obstacle
            self._save()

    def close(self) -> str:
        """Kill the current probe, if any. Return its output, or why it could not be started."""
        running = self._probe
        if running is None:
            return ""
        self._probe = None
        output = running.close().strip()
        return output or running.problem

    @property
    def due(self) -> float:
        """The time at which `poll` must next be called, unless a probe exits earlier."""
        if self._probe is not None:
            if self._probe.has_exited():
                return self._probe_began  # That is in the past, so the result is due immediately.
            return self._probe_began + self.settings.timeout_s

        state = self.state
        if not state.probed_at:
            # The first probe is due when the grace period begins, and never without one.
            return state.began_at or float("inf")
        interval_s = self.settings.interval_s
        if self._is_in_grace and not state.successes:
            interval_s = min(interval_s, _FIRST_INTERVAL_S)
        return state.probed_at + interval_s

    @property
    def _is_in_grace(self) -> bool:
        """Whether the last probe began in the grace period, and the check has neither passed nor
        failed yet."""
        if self.has_passed or self.failure:
            return False
        return self.state.probed_at < self.state.began_at + self.grace_s

    def poll(self) -> None:
        """Start a probe if one is due, or count the result of one that has exited or timed out."""
        now = self._host.now()
        if now < self.due:
            return
        if self._probe is None:
            self._start_probe(now)
        else:
            self._finish_probe(self._probe, now)

    def _start_probe(self, now: float) -> None:
        # Output takes memory, so it is kept only if a failure of this probe may be logged.
        may_fail_the_check = self.state.failures + 1 >= self.settings.failures
        if may_fail_the_check or not self.has_passed:
            self._probe = self._fork(self._work_with_stdout)
        else:
            self._probe = self._fork(self._work_without_stdout)
        self._probe_began = now

    def _fork(self, work: Callable[[], object]) -> Command:
        return self._host.fork(work)

    def _finish_probe(self, running: Command, now: float) -> None:
        """Count and save the result of the current probe, which has exited or timed out."""
        has_timed_out = not running.has_exited()
        output = self.close()
        self.state.probed_at = self._probe_began
        if has_timed_out:
            self._count_failure(f"no answer in {self.settings.timeout_s:g} s", output)
        elif running.status == 0:
            self._count_success()
        elif self.settings.kind == "command" or not output:
            self._count_failure(f"status {running.status}", output)
        else:
            # A TCP or HTTP probe prints raftd's own error message, which may be published.
            last_line = output.rpartition("\n")[2]
            self._count_failure(cut(clean(last_line), 100, "..."), "")
        duration_s = now - self._probe_began
        self._host.debug(
            f"{self.LABEL}: probe took {duration_s:.2f} s and {self._describe_result()}"
        )
        self._save()

    def _describe_result(self) -> str:
        """Describe the last probe's result for the debug log."""
        state = self.state
        if state.successes:
            return "passed"
        if self._is_in_grace:
            return f"failed ({state.problem}): in the grace period"
        return f"failed ({state.problem}): {state.failures} of {self.settings.failures} failures"

    def _count_success(self) -> None:
        """Record a successful probe. A check with an `obstacle` passes only after
        `settings.successes` such probes in a row. Any other check passes immediately."""
        state = self.state
        state.successes += 1
        if self.obstacle and state.successes < self.settings.successes:
            return
        if self.failure:
            self._host.log(f"{self.LABEL} passes again")
        state.passed_at = state.probed_at
        state.failures = 0
        state.problem = ""
        state.failure = ""

    def _count_failure(self, problem: str, output: str) -> None:
        """Record a failed probe. Log it only if it makes the check fail, or is the first result."""
        state = self.state
        is_first_result = not self.has_passed and not self.obstacle
        state.problem = problem
        state.successes = 0
        if not self._is_in_grace:
            state.failures += 1
        if state.failures >= self.settings.failures and not self.failure:
            state.failure = problem
            self._log(f"{self.LABEL} failed: {problem}", output)
        elif is_first_result:
            self._log(f"{self.LABEL} does not pass yet: {problem}", output)

    def _log(self, message: str, output: str) -> None:
        """Log a message with the last three lines of a probe's output.

        The output may be secret, so only the journal receives it."""
        output = redacted(output, self.settings.target)
        if not output:
            self._host.log(message)
            return
        last_lines = output.rsplit("\n", 3)[-3:]
        # The slice limits the work of `clean`, because a line can be many megabytes long.
        short_lines = [cut(clean(line[:1000]), 200, "...") for line in last_lines]
        self._host.log(f"{message}: {' | '.join(short_lines)}")

    def _save(self) -> None:
        """Save the state for the agent's next process."""
        self._files.save_state(self.STATE_KIND, json.dumps(vars(self.state)))
