"""`raftctl reboot` on a host whose service cannot leave it, because its data is there."""

import pytest

from raftd.workloads.keys import BLOCKED_REBOOTS
from tests.raftctl.ha.reboot_cluster import NEEDED, cluster
from tests.support import canned

__all__ = ["cluster"]


def blocking(code, unit):
    return canned.finding(code, unit, code, command="raftctl units") | {"blocks_reboot": True}


@pytest.fixture(autouse=True)
def local_data(cluster):
    codes = ("service-no-standby", "service-local-data")
    cluster.status["findings"] = [blocking(code, "shop.service") for code in codes]


def test_a_manual_reboot_is_refused_unless_the_outage_is_accepted(cluster, raftctl):
    result = raftctl("reboot")
    assert (result.code, cluster.done) == (6, [])
    assert "would interrupt shop.service" in result.err
    assert raftctl("reboot", "--accept-outage").code == 0
    assert cluster.done == ["take", "drain", "reboot"]


@pytest.mark.parametrize(
    ("code", "unit"), [("service-no-standby", "web.service"), ("service-held", "shop.service")]
)
def test_an_accepted_outage_overrides_no_other_obstacle(cluster, raftctl, code, unit):
    cluster.status["findings"].append(blocking(code, unit))
    result = raftctl("reboot", "--accept-outage", "--wait", "0")
    assert (result.code, cluster.done) == (6, [])
    assert f"{unit}: {code}" in result.err


def test_an_automatic_reboot_records_that_it_is_blocked(cluster, raftctl, fake_node):
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (0, [])
    (put,) = fake_node.asked("Put")
    assert put["key"] == canned.base64(f"{BLOCKED_REBOOTS}node1".encode())
    assert put["value"] == canned.base64(cluster.boot.encode())
