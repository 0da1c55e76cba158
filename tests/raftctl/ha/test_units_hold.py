"""`raftctl units hold` and `resume` while the holder is absent."""

from __future__ import annotations

import json

from raftd.workloads import agents, services
from raftd.workloads.keys import HOLDS, RESUMES, report_of
from tests.raftctl.ha.units_cluster import cluster
from tests.raftd.client.answers import base64

__all__ = ["cluster"]


def test_only_force_ends_a_hold_from_before_a_restore(raftctl, cluster, fake_node):
    puts = []
    fake_node.answers["Grant"] = lambda asked: {
        "lease": 7,
        "ttl_ms": asked["ttl_ms"],
        "until_ms": 1,
    }
    fake_node.answers["Put"] = lambda asked: puts.append(asked["lease"]) or cluster.put(asked)
    assert "is not held" in raftctl("units", "resume", "--force", "app").text
    report = agents.Report(awaited_holder="node3", obstacles=("node3 held it",))
    cluster.keys[report_of("app.service", 2)] = agents.encode(report)
    for verb in ("hold", "resume"):
        result = raftctl("units", verb, "app")
        assert (result.code, "node3 held it" in result.err, puts) == (6, True, [])
    printed = json.loads(raftctl("units", "resume", "--force", "app", "-o", "json").text)
    assert printed == {"unit": "app.service", "node": "node3", "held": False}
    assert (cluster.keys[f"{RESUMES}app.service"], puts) == ("node3", [7])


def test_force_replaces_the_held_status_of_a_dead_agent(raftctl, cluster, fake_node):
    txns, done = [], {"succeeded": True, "revision": 9, "failed": [], "results": []}
    fake_node.answers["Txn"] = lambda asked: txns.append(asked) or done
    fake_node.answers["Revoke"] = {"existed": True}
    cluster.units["app.service"][0] = ("node1", "is held")
    cluster.keys[f"{HOLDS}app.service"] = services.encode(services.Hold("node1", "saved", 7))
    assert "is no longer held" in raftctl("units", "resume", "--force", "app").text
    for each in ("raftd/units/app.service/1", "is held", "waits"):
        assert base64(each) in json.dumps(txns[-1])
