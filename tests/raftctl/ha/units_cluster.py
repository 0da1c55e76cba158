"""A fake cluster that responds to the calls of the `raftctl units` commands."""

from __future__ import annotations

from binascii import a2b_base64
from typing import Any

import pytest

from raftctl.commands.cluster import members_units
from raftctl.commands.ha import eviction, units_hold
from raftd.ha.cluster import survey
from tests.raftctl.clock import Clock
from tests.raftd.client.answers import base64
from tests.support import canned
from tests.support.fake_daemon import AnswerTable, InProcessDaemon, Parameters

NOON_MS = 1_763_899_200_000


class Cluster:
    """A store with the candidates for units. app.service moves to node2 if an administrator wants
    that."""

    def __init__(self, daemon: AnswerTable) -> None:
        self.units = {
            "app.service": [("node1", "runs"), ("node2", "waits")],
            "db.service": [("node2", "has failed (exit-code)")],
        }
        self.keys: dict[str, str] = {}
        self.arrives = "runs"
        daemon.answers.update(
            Locks=self.locks,
            Range=self.range,
            Put=self.put,
            Delete=self.delete,
            Drain=lambda asked: {"name": asked.get("name", "node1")},
            Undrain=lambda asked: {"name": asked.get("name", "node1")},
        )

    def locks(self, _: Parameters) -> Parameters:
        claims = [_claim("backup", "node3", "4711 backup", 0)]
        for unit, candidates in self.units.items():
            for before, (node, state) in enumerate(candidates):
                claims.append(_claim(f"raftd/units/{unit}", node, state, before))
        self._move()
        return {"claims": claims}

    def _move(self) -> None:
        wanted = self.keys.pop("raftd/moves/app.service", None)
        if wanted is not None or "raftd/drained/node1" in self.keys:
            self.units["app.service"] = [("node2", self.arrives), ("node1", "waits")]

    def range(self, asked: Parameters) -> Parameters:
        prefix = a2b_base64(asked["prefix"]).decode()
        items = [
            canned.item(key.encode(), value.encode())
            for key, value in self.keys.items()
            if key.startswith(prefix)
        ]
        return {"items": items, "more": False}

    def put(self, asked: Parameters) -> Parameters:
        self.keys[a2b_base64(asked["key"]).decode()] = a2b_base64(asked["value"]).decode()
        return {"revision": 42, "existed": False}

    def delete(self, asked: Parameters) -> Parameters:
        del self.keys[a2b_base64(asked["key"]).decode()]
        return {"revision": 43, "deleted": 1}


def _claim(lock: str, node: str, process: str, before: int) -> dict[str, Any]:
    return {
        "lock": base64(lock),
        "lease": int(node[-1]),
        "token": 42 + before,
        "before": before,
        "since_ms": NOON_MS,
        "node": node,
        "uid": 0,
        "process": base64(process),
        "closed": None,
    }


@pytest.fixture(autouse=True)
def cluster(fake_node: InProcessDaemon, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    poll_in_virtual_time(monkeypatch)
    return Cluster(fake_node)


def poll_in_virtual_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the commands that wait for agents a clock that moves only when they sleep."""
    clock = Clock()
    for module in (survey, eviction, units_hold, members_units):
        monkeypatch.setattr(module, "time", clock)


def cluster_with_transactions(fake_node, monkeypatch):
    """Return a `Cluster` that applies every transaction, without evaluating its comparisons."""

    def text(data):
        return a2b_base64(data).decode()

    def txn(asked):
        for each in asked["then"]:
            if "put" in each:
                cluster.keys[text(each["put"])] = text(each["value"])
            else:
                cluster.keys.pop(text(each["delete"]), None)
        return {"succeeded": True, "revision": 42, "failed": [], "results": []}

    poll_in_virtual_time(monkeypatch)
    cluster = Cluster(fake_node)
    fake_node.answers["Txn"] = txn
    return cluster
