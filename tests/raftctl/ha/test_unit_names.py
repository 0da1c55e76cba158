"""In every command, NAME stands for NAME.target if only that unit is elected."""

import pytest

from tests.raftctl.ha.units_cluster import Cluster


@pytest.fixture(autouse=True)
def cluster(daemon):
    cluster = Cluster(daemon)
    cluster.units["web.target"] = cluster.units["app.target"] = [("node1", "runs")]
    return cluster


@pytest.mark.parametrize(
    "command", ["move {} node1", "resume {}", "reset-failed {}", "forget {}", "prefer {} node1"]
)
def test_the_suffix_of_a_target_is_optional(raftctl, command):
    done = raftctl("units", *command.format("web").split())
    assert "web.target" in done.text + done.err
    assert done == raftctl("units", *command.format("web.target").split())


def test_a_service_takes_precedence_and_a_suffix_is_binding(raftctl):
    assert raftctl("units", "move", "app", "node1").text == "node1 runs app.service\n"
    assert raftctl("units", "move", "web.service", "node1").code == 5


@pytest.mark.parametrize(("code", "subject"), [("service-held", "web.target"), ("disk-low", "web")])
def test_a_mute_completes_only_the_name_of_a_unit(raftctl, cluster, code, subject):
    raftctl("mute", code, "web")
    assert [*cluster.keys] == [f"raftd/mutes/{code}/{subject}"]
    raftctl("unmute", code, "web")
    assert not cluster.keys
