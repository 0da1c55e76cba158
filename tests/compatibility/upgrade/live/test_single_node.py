"""`raftd init --tokens` grows a single node that still runs an earlier release."""

import pytest

from tests.compatibility.upgrade import history, releases
from tests.system.joining import site  # noqa: F401 - a fixture
from tests.system.single_node import finish, systemd  # noqa: F401 - systemd is a fixture


@pytest.mark.parametrize(
    "release",
    [
        history.V0_1_0B,
        *releases.marked_long(history.V0_4_0, history.V0_5_0, history.V0_6_0),
        history.PREVIOUS,
    ],
)
def test_the_data_of_an_old_single_node_reaches_a_new_member(systemd, release):  # noqa: F811
    systemd.single(releases.source(release))
    second = finish(systemd)
    second.start()
    second.until(leader="node1", voters=1)
    assert second.ctl("kv", "get", "greeting").stdout.strip() == "hello"
