"""Real nodes replace a leader whose large packets are lost, and explain why."""

import json
from contextlib import suppress

from tests.compatibility.upgrade.releases import CURRENT, run
from tests.support.daemons.client import CallError, NoAnswer
from tests.support.waiting import wait_until
from tests.system.partitions import partitionable_cluster


def test_a_leader_that_loses_large_packets_steps_down():
    with partitionable_cluster() as (cluster, network):

        def replace_the_leader():
            """Return the explanation, or None if a stall of this machine has ended the term."""
            network.heal()
            leader = cluster.wait_for_leader()
            others = cluster.others(leader)
            for each in others:
                network.cut(leader.name, each.name, above_bytes=1400)
            with leader.client() as client, suppress(CallError, NoAnswer):
                client.put("large", "x" * 30_000, timeout_ms=500)
            cluster.wait_until_writable(others[0])
            found = json.loads(run(CURRENT, others[0], "raftctl", "explain", "-ojson"))
            return (leader, found) if found["code"] == "no-progress" else None

        former, explanation = wait_until(replace_the_leader, "the leader steps down", 120)
        assert explanation["nodes"] == [former.name]
        assert "large messages" in explanation["cause"]

        def is_reported():
            findings = (cluster.others(former)[0].status() or {}).get("findings", [])
            return ("leader-degraded", former.name) in {(f["code"], f["subject"]) for f in findings}

        network.heal()
        wait_until(is_reported, "a finding names the former leader")
