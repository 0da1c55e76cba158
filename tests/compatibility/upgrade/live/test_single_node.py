"""`raftd init --tokens` grows a single node that an earlier release has created."""

import pytest

from tests.compatibility.upgrade import history, releases
from tests.system.joining import site  # noqa: F401 - a fixture
from tests.system.single_node import finish, systemd  # noqa: F401 - systemd is a fixture


def check_growth(systemd):  # noqa: F811
    second = finish(systemd)
    second.start()
    second.until(leader="node1", voters=1)
    assert second.ctl("kv", "get", "greeting").stdout.strip() == "hello"


def test_a_node_that_still_runs_the_previous_release_grows(systemd):  # noqa: F811
    systemd.single(releases.source(history.PREVIOUS))
    check_growth(systemd)


@pytest.mark.parametrize(
    "release",
    [history.V0_1_0B, *releases.marked_long(history.V0_4_0, history.V0_5_0, history.V0_6_0)],
)
def test_the_data_of_an_old_single_node_reaches_a_new_member(systemd, release):  # noqa: F811
    host = systemd.single(releases.source(release))
    host.stop()
    systemd.start()
    check_growth(systemd)
