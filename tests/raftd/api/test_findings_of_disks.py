"""The findings and metrics of replicated disks."""

import json
import random
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.api.api import Api
from raftd.api.base.access import DAEMON
from raftd.api.diagnosis.disks import findings
from raftd.findings import ordered
from raftd.workloads import agents, disks
from raftd.workloads.condition import Service
from tests.raftd.ha.disk_host import BOTH, CLUSTER, IN_SYNC, RECORD, random_view
from tests.raftd.node.cluster import running

UNITS = {"app.service": Service([], {1: agents.Report(units=(disks.unit_of("shop"),))})}


def examine(disk, responding=BOTH):
    status = SimpleNamespace(node="node1", cluster_id=CLUSTER, responding=responding)
    return {each.code: each for each in ordered(findings("shop", disk, UNITS, status), "node1")}


def test_a_disk_is_healthy_only_with_evidence_of_two_current_copies():
    choose, codes = random.Random(1), set()
    for _ in range(2000):
        listed, reporting, responding = ([h for h in BOTH if choose.random() < 0.8] for _ in "123")
        views = {each: choose.choice([IN_SYNC, random_view(choose)]) for each in reporting}
        reports = {h: disks.Report(v, diverged=not v.is_connected) for h, v in views.items()}
        found = examine(disks.Disk(RECORD._replace(current=tuple(listed)), reports), responding)
        good = [h for h in views if h in listed and h in responding and views[h].is_good]
        assert (not found) == (len(good) == 2 and all(v.is_peer_good for v in views.values()))
        assert ("service-down" in found) == (not good)
        if len(good) == 1:
            assert found["replica-stale"].blocks_reboot == (good == ["node1"])
        assert not any("discard" in f.command and f.host in listed for f in found.values())
        codes |= found.keys()
    assert codes == {"service-down", "replica-stale", "replica-diverged", "replica-setup"}


@pytest.mark.parametrize("current", [BOTH, BOTH[:1]])
@pytest.mark.parametrize("peer", [None, disks.Report(IN_SYNC), disks.Report(IN_SYNC, stalled=True)])
def test_a_power_cut_is_suggested_only_if_the_peer_can_take_over(current, peer):
    own = disks.Report(IN_SYNC._replace(primary=True), stalled=True, file_system_errors=1)
    reports = ({"node2": peer} if peer else {}) | {"node1": own}
    found = examine(disks.Disk(RECORD._replace(current=current), reports))
    assert found["replica-stalled"].severity == found["replica-corrupt"].severity == "critical"
    can_take_over = current == BOTH and peer == disks.Report(IN_SYNC)
    assert ("cut the power" in found["replica-stalled"].cause) == can_take_over


@pytest.mark.parametrize(
    ("problem", "identity", "text"),
    [
        ("", ("1", "2"), None),
        ("", (), None),  # an earlier release
        ("", ("", ""), "node1 and node2 differ in their exports"),
        ("", ("1", "3"), "differ in their scope"),
        ("NFSv3 is enabled", ("1", "3"), "on node2, NFSv3 is enabled"),
    ],
)
def test_the_nfs_servers_of_both_hosts_are_compared(problem, identity, text):
    first = disks.Report(IN_SYNC, nfs_identity=("1", "2"))
    second = disks.Report(IN_SYNC, nfs_problem=problem, nfs_identity=identity)
    found = examine(disks.Disk(RECORD, {"node1": first, "node2": second}))
    assert text in found["replica-nfs"].cause if text else not found


_WORDS = st.text(max_size=3) | st.integers() | st.none() | st.sampled_from(BOTH)
_FIELDS = st.sampled_from(disks.Record._fields + disks.Report._fields + IN_SYNC._fields)


@given(st.dictionaries(_FIELDS, _WORDS | st.lists(_WORDS | st.just([]), max_size=3), max_size=3))
def test_corrupt_values_cause_no_exception(changes):
    record = json.dumps(RECORD._asdict() | changes)
    for disk in disks.decode_all({"shop": record}, {"shop/node1": json.dumps(changes)}).values():
        assert "replica-stale" in examine(disk)


@pytest.mark.usefixtures("free_mib")
async def test_a_node_reports_a_resync(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        host = await cluster.leader()
        record = RECORD._replace(hosts=("n1", "n2"), owners=("user shop",))
        record = record.with_current(["n1"], host.node.core.disk.identity.cluster_id.hex(), 1)
        await host.put("raftd/disks/shop", disks.encode(record))
        for node, field in ("n1", "peer_disk"), ("n2", "disk"):
            report = disks.Report(IN_SYNC._replace(**{field: "Inconsistent"}), 41, ids=(node[1],))
            await host.put(f"raftd/replicas/shop/{node}", disks.encode(report))
        metrics, status = await Api(host.node, reload=bool).metrics.collect(caller=DAEMON)
        values = {m["name"]: [each["value"] for each in m["samples"]] for m in metrics}
        assert values["raftd_replica_current"] == [1, 0]
        assert values["raftd_replica_resync_ratio"] == [0.41]
        setup, stale = status.findings
        assert "is 1 on n1 and 2 on n2" in setup.cause
        assert "resync: 41 %" in stale.cause
