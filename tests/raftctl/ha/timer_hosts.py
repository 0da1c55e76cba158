"""`Lab`: three simulated hosts that run the real claim code of one job, in virtual time.

Each host has its own clock and a timer that behaves like systemd's: it computes the next time from
its last firing, catches up after a boot if it is persistent, and does not fire during a run.
"""

import heapq
import itertools
import time
from bisect import bisect_right
from dataclasses import dataclass, field
from functools import partial

from raftd import job_host
from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.jobs import claims, drop_in, history, losses, own_service, permits, timers
from raftd.workloads import jobs
from raftd.workloads.keys import JOBS
from tests.support import canned
from tests.support.key_store import KeyStore

ZERO_MS = 1_798_675_200_000


@dataclass
class Host:
    name: str
    times_ms: list
    """The scheduled times of its timer."""
    ahead_ms: int
    is_up: bool = True
    is_drained: bool = False
    silent_since_ms: int | None = None
    boots: int = 0
    activated_ms: int = ZERO_MS
    fired_ms: int = 0
    arming: int = 0
    """The number of the timer's pending event. Earlier events are void."""
    invocation: str = ""
    is_by_timer: bool = False


@dataclass
class Start:
    """One start of the service."""

    host: str
    at_ms: int
    scheduled_ms: int | None
    """None for a manual start."""
    was_drained: bool
    was_connected: bool
    is_catch_up: bool = False
    running: list = field(default_factory=list)
    """The starts whose runs were in progress when this start was decided."""
    outcome: str = ""
    """"ran", "skipped", "blocked" or "failed"."""
    began_ms: int = 0
    ended_ms: int | None = None
    was_lost: bool = False
    """Whether its host was silent for too long during the run."""


class Lab:
    """Also serves as the connection, and as the module `time` of the current host."""

    node = socket = timeout = None

    def __init__(self, monkeypatch, tmp_path, rng, hosts, *, every_ms, delay_ms, is_persistent):
        self.hosts = hosts
        self.now_ms = ZERO_MS
        self.starts = []
        self.duration_ms = lambda: 1000
        self._rng = rng
        self._every_ms = every_ms
        self._delay_ms = delay_ms
        self._is_persistent = is_persistent
        self._host = hosts[0]
        self._queue = []
        self._numbers = itertools.count(1)
        self._store = KeyStore()
        self._store.now_ms = lambda: self.now_ms
        self._store.answers["GetStatus"] = self._status
        self._setenv = monkeypatch.setenv
        patch = monkeypatch.setattr
        for module in (claims, timers, permits):
            patch(module, "time", self)
        for module in (claims, losses):
            patch(module, "compact_boot_id", lambda: f"{self._host.name}-{self._host.boots}")
        patch(programs, "run", self._systemctl)
        patch(own_service, "text_of", lambda _: "0::/system.slice/backup.service\n")
        patch(timers.Schedule, "first_after", lambda _, after_ms: self._next(self._host, after_ms))
        patch(job_host, "_INVOCATIONS", tmp_path)
        patch(job_host, "is_invoked", lambda _, invocation: invocation == self._host.invocation)
        patch(drop_in, "_PATH", f"{tmp_path}/{{}}.conf")
        patch(permits.Permits, "_socket", lambda _: str(tmp_path / self._host.name))
        for host in hosts:
            self._arm(host)

    # ---- time

    def time_ns(self):
        return (self.now_ms + self._host.ahead_ms) * 1_000_000

    def monotonic(self):
        return self.now_ms / 1000

    def sleep(self, seconds):
        host = self._host
        self.run_until(self.now_ms + round(seconds * 1000))
        self._enter(host)

    def at(self, time_ms, action):
        heapq.heappush(self._queue, (time_ms, next(self._numbers), action))

    def run_until(self, end_ms):
        while self._queue and self._queue[0][0] <= end_ms:
            time_ms, _, action = heapq.heappop(self._queue)
            self.now_ms = max(self.now_ms, time_ms)
            action()
        self.now_ms = max(self.now_ms, end_ms)

    # ---- what happens to hosts

    def start_manually(self, host):
        if host.is_up and not host.invocation:
            self._start(host, None)

    def crash(self, host):
        if host.is_up and not self._is_claiming(host):
            self.partition(host)
            self.kill(host)
            host.is_up = False

    def boot(self, host):
        if not host.is_up:
            host.is_up = True
            host.boots += 1
            host.activated_ms = self.now_ms + host.ahead_ms
            host.fired_ms = max(host.fired_ms, ZERO_MS) if self._is_persistent else 0
            self.heal(host)
            self._arm(host)

    def partition(self, host):
        host.silent_since_ms = host.silent_since_ms or self.now_ms

    def heal(self, host):
        if host.is_up:
            host.silent_since_ms = None
            self._mark_lost(host)

    def kill(self, host):
        """End the host's run without a result."""
        for start in self.running():
            if start.host == host.name:
                start.ended_ms = self.now_ms
                self._stop(host)
                self.at(self.now_ms + 10_000, partial(self._mark_lost, host))

    def running(self):
        return [start for start in self.starts if start.outcome == "ran" and not start.ended_ms]

    def has_finding(self):
        last = self._last()
        return last is not None and (last.has_failed or jobs.is_overdue(last, self.now_ms))

    # ---- systemd

    def _next(self, host, after_ms):
        index = bisect_right(host.times_ms, after_ms)
        return host.times_ms[index] if index < len(host.times_ms) else None

    def _arm(self, host):
        host.arming = next(self._numbers)
        next_ms = self._next(host, host.fired_ms or host.activated_ms)
        if next_ms is not None:
            next_ms = max(next_ms, host.activated_ms) + self._rng.randint(0, self._delay_ms)
            self.at(next_ms - host.ahead_ms, partial(self._fire, host, host.arming))

    def _fire(self, host, arming):
        if host.is_up and arming == host.arming:
            host.fired_ms = self.now_ms + host.ahead_ms
            if not host.invocation:  # Otherwise, systemd merges the two starts.
                self._start(host, host.times_ms[bisect_right(host.times_ms, host.fired_ms) - 1])

    def _start(self, host, scheduled_ms):
        is_connected = host.silent_since_ms is None
        start = Start(host.name, self.now_ms, scheduled_ms, host.is_drained, is_connected)
        start.is_catch_up = (scheduled_ms or 0) < host.activated_ms
        self.starts.append(start)
        host.invocation = f"start{next(self._numbers)}"
        host.is_by_timer = scheduled_ms is not None
        self._enter(host)
        try:
            skip = self._job().claim(f"{host.invocation}.")
        except Failure:
            start.outcome = "failed"
            start.was_connected &= host.silent_since_ms is None
        else:
            outcome = "ran" if skip is None else "blocked" if skip.is_blocked else "skipped"
        start.running = self.running()
        start.began_ms = self.now_ms
        for other in start.running:
            other.was_lost |= self._silent_ms(other.host) >= jobs.SILENCE_MS
        start.outcome = start.outcome or outcome
        if start.outcome == "ran":
            self.at(self.now_ms + self.duration_ms(), partial(self._finish, host, start))
        else:
            self._stop(host)

    def _finish(self, host, start):
        if start.ended_ms is None:
            if host.silent_since_ms is None:
                self._enter(host)
                self._job().end(f"{host.invocation}.", jobs.SUCCESS)
            start.ended_ms = self.now_ms
            self._stop(host)

    def _stop(self, host):
        host.invocation = ""
        self._arm(host)

    def _is_claiming(self, host):
        return any(start.host == host.name and not start.outcome for start in self.starts)

    def _enter(self, host):
        self._host = host
        self._setenv("INVOCATION_ID", host.invocation)

    def _job(self):
        self.timeout = None
        return claims.Job(self, "backup", self._every_ms)

    def _systemctl(self, *words, **_):
        host = self._host
        if words[-1] == "backup.service":
            return "SubState=condition\nTriggeredBy=backup.timer\nExecStopPost=raftctl --ended\n"
        return (
            f"SubState={'running' if host.is_by_timer else 'waiting'}\n"
            "TimersCalendar={ OnCalendar=any UTC ; next_elapse=n/a }\n"
            f"RandomizedDelayUSec={self._delay_ms}ms\nAccuracyUSec=1s\n"
            f"InactiveExitTimestamp={_timestamp(host.activated_ms)}\n"
            f"LastTriggerUSec={_timestamp(host.fired_ms)}\n"
        )

    # ---- the cluster

    def _silent_ms(self, name):
        (host,) = (host for host in self.hosts if host.name == name)
        return 0 if host.silent_since_ms is None else self.now_ms - host.silent_since_ms

    def _last(self):
        return history.last_run(self._store, "backup")

    def _mark_lost(self, host):
        """Do what the host's node does."""
        last = self._last()
        is_own = last is not None and last.node == host.name and host.silent_since_ms is None
        if is_own and last.blocks_schedule and last.invocation != host.invocation:
            lost = last._replace(lost="its service has stopped")
            self._store.set(f"{JOBS}backup", jobs.encode(lost).decode(), node=host.name)

    def close(self):
        pass

    def do(self, call):
        if self._host.silent_since_ms is not None:
            raise Failure("no quorum", ExitCode.REFUSED)
        self._store.node = self._host.name
        return self._store.do(call)

    def _status(self, _):
        members = [self._member(host) for host in self.hosts]
        leader = next(member["name"] for member in members if member["reachable"])
        status = canned.healthy() | {"node": self._host.name, "leader": leader, "members": members}
        return {"status": status}

    def _member(self, host):
        is_reachable = host.silent_since_ms is None
        return canned.member(
            host.name,
            reachable=is_reachable,
            last_contact_ms=self._silent_ms(host.name),
            drained=host.is_drained,
            clock_ms=host.ahead_ms - self._host.ahead_ms if is_reachable else None,
        )


def _timestamp(time_ms):
    return time.strftime("%a %Y-%m-%d %H:%M:%S UTC", time.gmtime(time_ms // 1000))
