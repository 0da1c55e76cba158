"""`Check`: the health check of a set. Call `poll` often; it never blocks.

Each probe runs in a separate process, so even a hanging name lookup cannot delay the agent.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from raftd.ha.base.text import clean, cut
from raftd.ha.local.command import Command, redacted
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.probes import probe
from raftd.ha.local.settings import CheckSettings
from raftd.workloads.services import fields

_STALE_S = 15.0
"""A saved state is ignored if its next result has been overdue for this long."""
_FIRST_INTERVAL_S = 0.5
"""The longest probe interval in the grace period, so that a long interval does not delay a move."""


@dataclass
class CheckState:
    """The results of a check. All times are those of `Host.now`, and 0 means never."""

    target: str = ""
    began_at: float = 0.0
    """The beginning of the grace period. No probe runs without one."""
    probed_at: float = 0.0
    """When the last completed probe began."""
    passed_at: float = 0.0
    """When the last probe began that made the check pass, or kept it passing."""
    failures: int = 0
    successes: int = 0
    problem: str = ""
    """Why the last failed probe has failed. Empty once the check passes."""
    failure: str = ""
    """Why the check counts as failed. It becomes part of the host's status in the store."""


class Check:
    """Runs the probes and counts their results. It continues the previous process's state."""

    def __init__(self, settings: CheckSettings, host: Host, files: Files) -> None:
        self.settings = settings
        self.grace_s = settings.grace_s
        """The grace period in effect, which a holder may extend."""
        self._host = host
        self._files = files
        self._work = {each: probe(settings, keeps_stdout=each) for each in (False, True)}
        self._probe: Command | None = None
        self._probe_began = 0.0
        self.state = saved = CheckState(**fields(asdict(CheckState()), files.state("check")))
        next_at = max(saved.began_at, saved.probed_at) + settings.interval_s + settings.timeout_s
        if saved.target != settings.target or host.now() > next_at + _STALE_S:
            self.reset()

    @property
    def has_passed(self) -> bool:
        """Whether the check has passed at any time since the last `reset`."""
        return bool(self.state.passed_at)

    @property
    def failure(self) -> str:
        return self.state.failure

    @property
    def obstacle(self) -> str:
        """Why the check does not pass, even in the grace period. Empty before the first result."""
        return self.failure or ("" if self.has_passed else self.state.problem)

    def reset(self, began_at: float = 0.0) -> None:
        """Discard all results. With `began_at`, begin a grace period, which ends early when the
        check passes. Otherwise, stop probing."""
        self.close()
        self.state = CheckState(self.settings.target, began_at)
        self._save()

    def end_grace(self) -> None:
        """Count the check as failed if it has not passed."""
        if self.failure != self.obstacle:
            self.state.failure = self.obstacle
            self._save()

    def close(self) -> str:
        """End the current probe, and return its output."""
        running, self._probe = self._probe, None
        return "" if running is None else running.close().strip() or running.problem

    @property
    def due(self) -> float:
        """The time at which `poll` must next be called, unless a probe exits earlier."""
        state, interval_s = self.state, self.settings.interval_s
        if self._probe is not None:
            return self._probe_began + (0 if self._probe.has_exited() else self.settings.timeout_s)
        if not state.probed_at:
            return state.began_at or float("inf")
        is_urgent = self._is_in_grace and not state.successes
        return state.probed_at + (min(interval_s, _FIRST_INTERVAL_S) if is_urgent else interval_s)

    @property
    def _is_in_grace(self) -> bool:
        is_early = self.state.probed_at < self.state.began_at + self.grace_s
        return is_early and not (self.has_passed or self.failure)

    def poll(self) -> None:
        now, running = self._host.now(), self._probe
        if now < self.due:
            return
        if running is None:
            # Output takes memory, so it is kept only if it may be logged.
            may_log = not self.has_passed or self.state.failures + 1 >= self.settings.failures
            self._probe, self._probe_began = self._host.fork(self._work[may_log]), now
            return
        has_exited, output = running.has_exited(), self.close()
        self.state.probed_at = self._probe_began
        if not has_exited:
            self._count_failure(f"no answer in {self.settings.timeout_s:g} s", output)
        elif running.status == 0:
            self._count_success()
        elif self.settings.kind == "command" or not output:
            self._count_failure(f"status {running.status}", output)
        else:
            self._count_failure(cut(clean(output.rpartition("\n")[2]), 100, "..."), "")
        count = f"{self.state.failures} of {self.settings.failures} failures"
        count = "in the grace period" if self._is_in_grace else count
        result = "passed" if self.state.successes else f"failed ({self.state.problem}): {count}"
        self._host.debug(f"health probe took {now - self._probe_began:.2f} s and {result}")
        self._save()

    def _count_success(self) -> None:
        state = self.state
        state.successes += 1
        if not self.obstacle or state.successes >= self.settings.successes:
            if self.failure:
                self._host.log("health check passes again")
            state.passed_at, state.failures = state.probed_at, 0
            state.problem = state.failure = ""

    def _count_failure(self, problem: str, output: str) -> None:
        state, is_first = self.state, not (self.has_passed or self.obstacle)
        state.problem, state.successes = problem, 0
        state.failures += not self._is_in_grace
        if state.failures >= self.settings.failures and not self.failure:
            state.failure = problem
            self._log(f"health check failed: {problem}", output)
        elif is_first:
            self._log(f"health check does not pass yet: {problem}", output)

    def _log(self, message: str, output: str) -> None:
        """Log the end of a command's output. It may be secret, so only the journal receives it."""
        output = redacted(output, self.settings.target)
        lines = [cut(clean(each[:1000]), 200, "...") for each in output.rsplit("\n", 3)[-3:]]
        self._host.log(f"{message}: {' | '.join(lines)}" if output else message)

    def _save(self) -> None:
        self._files.save_state("check", json.dumps(vars(self.state)))
