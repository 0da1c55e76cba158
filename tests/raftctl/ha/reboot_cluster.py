"""A fake host and cluster for the tests of `raftctl reboot` and `raftctl restart`."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from typing import Any

import pytest

from raftctl.commands.ha import reboot
from raftd.ha.base.failure import Failure
from raftd.ha.reboot.this_host import RebootHost
from raftd.ha.systemd.unit import Unit
from raftd.workloads.keys import REBOOT
from tests.support import canned
from tests.support.fake_daemon import InProcessDaemon
from tests.support.key_store import KeyStore

NOON = 1_763_899_200.0
NEEDED = ("reboot", "--when-needed")
NIGHTS = (*NEEDED, "--window", "02:00-05:00")
JOB = {"ExecCondition": "raftctl once b --every 1h", "Id": "b.service", "InvocationID": "abc"}
"""The properties of a running job."""


class Cluster(RebootHost):
    """The host of node1, with a clock that moves only when it sleeps, and its cluster.

    `done` has what happened to the host and to the turn, in order. `later` is called when the host
    sleeps.
    """

    def __init__(self, fake_node: InProcessDaemon) -> None:
        super().__init__()
        self.now = NOON
        self.boot = "boot1"
        self.needed = True
        self.enabled = True
        self.installing = False
        self.inhibiting = []
        self.services = []
        self.loaded: dict[str, Unit] = {}
        self.alone = True
        self.check: str | None = None
        self.reboots = True
        self.stopping = False
        self.status = canned.healthy()
        self.done: list[str] = []
        self.later: Callable[[], None] = lambda: None
        self.store = KeyStore(fake_node)
        self.store.now_ms = lambda: int(self.now * 1000)
        fake_node.answers.update(
            GetStatus=lambda _: {"status": self.status},
            Txn=self._txn,
            Drain=lambda _: self._note("drain"),
            Undrain=lambda _: self._note("undrain"),
        )

    def _note(self, what: str) -> dict[str, str]:
        self.done.append(what)
        return {"name": "node1"}

    @property
    def turn(self) -> dict[str, Any] | None:
        value = self.store.get(REBOOT)
        return None if value is None else json.loads(value)

    @property
    def turn_lease(self) -> int:
        return self.store.item(REBOOT).lease

    def has_turn(self, node: str, minutes: float = 0, **fields: Any) -> None:
        turn = {"node": node, "boot": "boot1", "drained": False} | fields
        self.store.set(REBOOT, json.dumps(turn), time_ms=int((self.now - minutes * 60) * 1000))

    def end_turn(self) -> None:
        self.store.set(REBOOT, None)

    def _txn(self, asked: dict[str, Any]) -> dict[str, Any]:
        changes = self.store.events(REBOOT)
        reply = self.store.answers["Txn"](asked)
        if reply["succeeded"] and self.store.events(REBOOT) != changes:
            self.done.append("free" if self.turn is None else "take")
        return reply

    def time(self) -> float:
        return self.now

    def monotonic(self) -> float:
        return self.now - NOON

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.later()

    def boot_id(self) -> str:
        return self.boot

    def needs_reboot(self) -> bool:
        return self.needed

    def try_lock(self) -> bool:
        return self.alone

    def block_installing(self) -> bool:
        return not self.installing

    def allow_installing(self) -> None:
        self._note("allow apt")

    def inhibitors(self):
        return json.dumps({"data": [self.inhibiting]})

    def busy_services(self):
        return self.services

    def units(self, names):
        if names == ["*.service"]:
            return [unit for name, unit in self.loaded.items() if name.endswith(".service")]
        return [
            self.loaded.get(name, Unit("inactive", id=name, load="not-found")) for name in names
        ]

    def elected_units(self):
        return {"elected.service"}

    def is_timer_enabled(self) -> bool:
        return self.enabled

    def start_obstacle(self, node, *, at_boot):
        return None

    def failing_check(self) -> str | None:
        self.done.append("check")
        return self.check

    def is_stopping(self) -> bool:
        return self.stopping

    def reboot(self) -> None:
        if not self.reboots:
            raise Failure("`systemctl reboot` has failed")
        self.done.append("reboot")


@pytest.fixture(autouse=True)
def cluster(fake_node: InProcessDaemon, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(fake_node)
    monkeypatch.setattr(reboot, "RebootHost", lambda: cluster)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    return cluster
