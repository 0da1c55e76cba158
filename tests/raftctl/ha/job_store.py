"""A fake cluster with the key of one job and its history, for the tests of `raftctl once`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftctl.commands.ha import jobs
from raftd.ha.base import programs
from raftd.ha.base.programs import run
from raftd.ha.jobs import claims, drop_in, own_service, permits, timers
from raftd.state_machine.kv.queries import Event
from tests.raftctl.clock import Clock
from tests.support import canned
from tests.support.fake_daemon import AnswerTable, Error, InProcessDaemon, Parameters
from tests.support.key_store import KeyStore

KEY = "raftd/jobs/backup"
CLAIM = ("once", "backup", "--every", "1h")
HOUR_MS = 3_600_000
OTHER_RUN = {"run": "other", "every_ms": HOUR_MS}
"""The record of a run that another host has claimed."""
UNKNOWN = Error("io.raftd.KV.OutcomeUnknown", {"reason": "silence"})
NO_QUORUM = Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})


class JobStore(KeyStore):
    """A cluster with the job "backup". The leader's clock is `ahead_ms` ahead of this host's."""

    def __init__(self, daemon: AnswerTable, clock: Clock) -> None:
        super().__init__(daemon)
        self.clock = clock
        self.ahead_ms: int | None = 0
        self.others_ahead_ms: tuple[int, ...] = ()
        self.node = "node2"
        self.now_ms = lambda: self.clock.ms + (self.ahead_ms or 0)
        daemon.answers["GetStatus"] = self.status

    @property
    def changes(self) -> tuple[Event, ...]:
        """The changes of the job's key, newest first."""
        return self.events(KEY)

    def put(self, value: str | None, node: str = "") -> None:
        self.set(KEY, value, node=node)

    def attribute_to(self, node: str) -> None:
        """Repeat the last change of the job's key, as if `node` had received it."""
        self.set(KEY, self.get(KEY), node=node, time_ms=self.changes[0].time_ms)

    def record(self) -> dict[str, Any]:
        """The current value of the job's key."""
        return json.loads(self.get(KEY) or "")

    def lose_next_race(self) -> None:
        """Let another host claim a run just before the next transaction."""
        self.before_transaction(lambda: self.put(json.dumps(OTHER_RUN)))

    def status(self, _: Parameters) -> Parameters:
        clocks = {"node2": self.ahead_ms}
        clocks |= {f"node{number}": ms for number, ms in enumerate(self.others_ahead_ms, 3)}
        members = [canned.member(name, clock_ms=ms) for name, ms in clocks.items()]
        return {"status": canned.healthy() | {"members": members}}


class Service:
    """What systemd reports about the service in which `raftctl once` runs, and about its timer."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, has_timer: bool = True) -> None:
        self._monkeypatch = monkeypatch
        self._starts = 0
        self.properties = {
            "SubState": "condition",
            "TriggeredBy": 'backup.path "back\\\\x2dup.timer"',
        }
        self.timer = {"SubState": "waiting" if has_timer else "dead"}
        monkeypatch.setattr(own_service, "text_of", lambda _: "0::/system.slice/backup.service\n")
        monkeypatch.setattr(programs, "run", self._run)

    def begin(self, *, by_timer: bool = False, restarts: int = 0) -> str:
        """Begin a new invocation, and return its ID."""
        self._starts += 1
        invocation = f"start{self._starts}"
        self._monkeypatch.setenv("INVOCATION_ID", invocation)
        self.properties["NRestarts"] = str(restarts)
        if by_timer or self.timer["SubState"] != "dead":
            self.timer["SubState"] = "running" if by_timer else "waiting"
        return invocation

    def _run(self, *words: str, **options: Any) -> str:
        if words[0] != "systemctl":
            return run(*words, **options)
        shown = {"backup.service": self.properties, "back\\x2dup.timer": self.timer}[words[-1]]
        return "".join(f"{name}={value}\n" for name, value in shown.items())


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Clock:
    clock = Clock()
    for module in (claims, permits, jobs, timers):
        monkeypatch.setattr(module, "time", clock)
    monkeypatch.setattr(drop_in, "_PATH", f"{tmp_path}/{{}}.d/once.conf")
    monkeypatch.delenv("INVOCATION_ID", raising=False)
    return clock


@pytest.fixture
def store(fake_node: InProcessDaemon, clock: Clock) -> JobStore:
    return JobStore(fake_node, clock)
