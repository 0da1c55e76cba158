"""`raftctl units hold` and `resume` while the holder is absent."""

from __future__ import annotations

import json

from raftd.workloads import agents, services
from raftd.workloads.keys import HOLDS, RESUMES, place_of, report_of
from tests.raftctl.ha.units_cluster import cluster

__all__ = ["cluster"]


def test_only_force_ends_a_hold_from_before_a_restore(raftctl, cluster, fake_node):
    assert "is not held" in raftctl("units", "resume", "--force", "app").text
    report = agents.Report(awaited_holder="node3", obstacles=("node3 held it",))
    cluster.keys[report_of("app.service", 2)] = agents.encode(report)
    for verb in ("hold", "resume"):
        result = raftctl("units", verb, "app")
        assert (result.code, "node3 held it" in result.err, fake_node.asked("Put")) == (6, True, [])
    printed = json.loads(raftctl("units", "resume", "--force", "app", "-o", "json").text)
    assert printed == {"unit": "app.service", "node": "node3", "held": False}
    resume = cluster.store.item(f"{RESUMES}app.service")
    assert resume.value == b"node3"
    assert resume.lease in cluster.store.leases()


def test_force_replaces_the_held_status_of_a_dead_agent(raftctl, cluster):
    cluster.units["app.service"][0] = ("node1", "is held")
    hold = services.Hold("node1", "saved", 7)
    cluster.store.set(f"{HOLDS}app.service", services.encode(hold), lease=hold.lease)
    assert "is no longer held" in raftctl("units", "resume", "--force", "app").text
    assert cluster.store.get(place_of("app.service", 1)) == "waits"
