"""Each property of routine work accepts a correct cluster, and rejects a faulty one."""

import pytest

from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.routine import properties
from tests.hosts.chaos.routine.setups import IPS, Cluster, Setup, unit_of

SHOP, IP, DROPPED = "shop.service", IPS[1], IPS[2]
RUNNING = {("node1", SHOP): "a", ("node1", IP): "b"}
KEYS = [
    *(f"raftd/units/{lock}/1f" for lock in (SHOP, unit_of(IP), f"raftd-address@{IP}")),
    f"raftd/agents/{SHOP}/1f.json",
    f"raftd/services/{SHOP}",
    f"raftd/sets/{SHOP}/needs",
    f"raftd/sets/{SHOP}/claim",
    "raftd/boots/node1",
]
SET_FILE = f"/etc/raftd/elected/{SHOP}.set"


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.setups[SHOP]["node1"] = Setup(SHOP, frozenset({IP}))
    return cluster


@pytest.mark.parametrize("resource", [SHOP, IP])
def test_nothing_runs_on_two_hosts(resource):
    properties.check_single([*RUNNING, ("node2", DROPPED)])
    with pytest.raises(Violation, match=f"{resource} runs on two hosts"):
        properties.check_single([*RUNNING, ("node2", resource)])


@pytest.mark.parametrize("after", [{}, {("node1", IP): "restarted"}, {("node2", IP): "b"}])
def test_a_command_must_report_each_stop_restart_and_move_that_it_causes(cluster, after):
    stopped = properties.interrupted(RUNNING, {("node1", SHOP): "a", **after})
    properties.check_named(stopped, properties.named_in(f"{SHOP} has moved", cluster, "node1"))
    with pytest.raises(Violation, match=f"command: {IP} on node1$"):
        properties.check_named(stopped, properties.named_in(f"run `{SHOP}`", cluster, "node1"))


@pytest.mark.parametrize(
    "others", [[], [("node2", IP)], [("node1", IP), ("node1", DROPPED)]], ids=str
)
def test_a_set_runs_completely_and_nothing_else_runs(cluster, others):
    properties.check_placement(cluster, RUNNING)
    with pytest.raises(Violation):
        properties.check_placement(cluster, [("node1", SHOP), *others])


@pytest.mark.parametrize(
    "key",
    [
        f"units/{unit_of(DROPPED)}/1f",
        f"units/{SHOP}/2e",
        "holders/wiki.service",
        "sets/wiki.service/claim",
        "drained/x",
    ],
)
def test_no_stray_lock_or_key_remains(cluster, key):
    properties.check_keys(cluster, KEYS)
    with pytest.raises(Violation, match=r"stray keys: \['"):
        properties.check_keys(cluster, [*KEYS, f"raftd/{key}"])


def test_a_standby_that_lacks_a_recorded_address_must_say_so_and_is_the_last_resort(cluster):
    def check(state):
        shown = {"node": "node1", "standbys": [{"node": "node2", "state": state}]}
        properties.check_record(cluster, SHOP, shown)

    cluster.setups[SHOP]["node2"] = Setup(SHOP)
    cluster.drained = {"node1"}
    cluster.recorded[SHOP] = set()
    assert cluster.candidates(SHOP) == {"node2"}
    with pytest.raises(Violation, match="lacks an address of its holder"):
        check("waits")

    cluster.recorded[SHOP] = {IP}
    assert "node1" in cluster.candidates(SHOP)
    check(f"is broken: cannot start: its set lacks the address {IP} on this host")
    with pytest.raises(Violation, match="its status on node2 is: waits"):
        check("waits")


@pytest.mark.parametrize(
    "files",
    [{"/etc/raftd/units/wiki.toml": ""}, {f"/run/{DROPPED}-24.deadline": ""}, {SET_FILE: DROPPED}],
)
def test_no_stray_file_remains(cluster, files):
    properties.check_files(cluster, "node1", {SET_FILE: IP})
    with pytest.raises(Violation, match="stray files"):
        properties.check_files(cluster, "node1", files)
