"""A fake cluster with the key of one job and its history, for the tests of `raftctl once`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftctl.commands.ha import jobs
from raftd.ha.base import programs
from raftd.ha.base.programs import run
from raftd.ha.cluster.encoding import from_wire
from raftd.ha.jobs import claims, drop_in, own_service, permits, timers
from tests.raftctl.clock import Clock
from tests.raftd.client.answers import base64, event, item
from tests.support import canned
from tests.support.fake_daemon import AnswerTable, Error, InProcessDaemon, Parameters

CLAIM = ("once", "backup", "--every", "1h")
HOUR_MS = 3_600_000
OTHER_RUN = {"run": "other", "every_ms": HOUR_MS}
"""The record of a run that another host has claimed."""
UNKNOWN = Error("io.raftd.KV.OutcomeUnknown", {"reason": "silence"})
NO_QUORUM = Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})


class Store:
    """One key, as a cluster has it. The leader's clock is `ahead_ms` ahead of this host's."""

    def __init__(self, daemon: AnswerTable, clock: Clock) -> None:
        self.clock = clock
        self.ahead_ms: int | None = 0
        self.others_ahead_ms: tuple[int, ...] = ()
        self.events: list[dict[str, Any]] = []
        daemon.answers["Range"] = self.range
        daemon.answers.update(History=self.history, Txn=self.txn, GetStatus=self.status)

    def put(self, value: str | None) -> None:
        revision = len(self.events) + 7
        now_ms = self.clock.ms + (self.ahead_ms or 0)
        new = event(revision, "raftd/jobs/backup", value) | {"time_ms": now_ms, "node": "node2"}
        self.events.insert(0, new)

    def record(self) -> dict[str, Any]:
        """The current value of the key."""
        return json.loads(from_wire(self.events[0]["value"]))

    def history(self, asked: Parameters) -> Parameters:
        return {"events": self.events[: asked["limit"]], "more": False, "trimmed": 0}

    def range(self, asked: Parameters) -> Parameters:
        is_for_jobs = from_wire(asked["prefix"]) == b"raftd/jobs/"
        return {"items": [item("raftd/jobs/backup")] if is_for_jobs else [], "more": False}

    def txn(self, asked: Parameters) -> Parameters:
        (put,) = asked["then"]
        assert put["put"] == base64("raftd/jobs/backup")
        assert all(compare["key"] == put["put"] for compare in asked["compare"])
        exists = bool(self.events) and self.events[0]["value"] is not None
        unchanged = {"key": put["put"], "modified": self.events[0]["revision"] if exists else 0}
        succeeded = all(compare == unchanged for compare in asked["compare"])
        if succeeded:
            self.put("")
            self.events[0]["value"] = put["value"]
        return {"succeeded": succeeded, "revision": 0, "failed": [], "results": []}

    def txn_after_another_claim(self, asked: Parameters) -> Parameters:
        """Apply a transaction, but let another host claim the next run before the first one."""
        if self.record()["run"] != OTHER_RUN["run"]:
            self.put(json.dumps(OTHER_RUN))
        return self.txn(asked)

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
def store(fake_node: InProcessDaemon, clock: Clock) -> Store:
    return Store(fake_node, clock)
