"""A fake cluster that responds to the calls of the `raftctl units` commands."""

from __future__ import annotations

from binascii import a2b_base64
from typing import Any

import pytest

from raftd.ha.cluster import survey
from tests.raftd.client.answers import base64
from tests.support import canned
from tests.support.fake_daemon import FakeDaemon, Parameters

NOON_MS = 1_763_899_200_000


class Cluster:
    """A store with the candidates for units. app.service moves to node2 if an administrator wants
    that."""

    def __init__(self, daemon: FakeDaemon) -> None:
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
def cluster(daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr(survey, "POLL_S", 0.0)
    return Cluster(daemon)
