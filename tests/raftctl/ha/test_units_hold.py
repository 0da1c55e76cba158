"""`raftctl units hold` and `resume` while standbys wait for a holder from before a restore."""

from __future__ import annotations

import json

from raftd.workloads import agents
from raftd.workloads.keys import RESUMES, report_of
from tests.raftctl.ha.test_units import cluster

__all__ = ["cluster"]


def test_only_force_ends_a_hold_from_before_a_restore(raftctl, cluster, daemon):
    puts = []
    daemon.answers["Grant"] = lambda asked: {"lease": 7, "ttl_ms": asked["ttl_ms"], "until_ms": 1}
    daemon.answers["Put"] = lambda asked: puts.append(asked["lease"]) or cluster.put(asked)
    assert "is not held" in raftctl("units", "resume", "--force", "app").text
    report = agents.Report(awaited_holder="node3", obstacles=("node3 held it",))
    cluster.keys[report_of("app.service", 2)] = agents.encode(report)
    for verb in ("hold", "resume"):
        result = raftctl("units", verb, "app")
        assert (result.code, "node3 held it" in result.err, puts) == (6, True, [])
    printed = json.loads(raftctl("units", "resume", "--force", "app", "-o", "json").text)
    assert printed == {"unit": "app.service", "node": "node3", "held": False}
    assert (cluster.keys[f"{RESUMES}app.service"], puts) == ("node3", [7])
