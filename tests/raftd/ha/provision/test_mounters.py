"""`raftctl units remove` refuses while another unit would then mount the holder's disk."""

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.provision.removing import Removal
from tests.raftd.ha.provision.setups import DISK
from tests.raftd.ha.unit_graph import APP, BOOT, graph
from tests.support import canned

pytestmark = pytest.mark.usefixtures("own")
MOUNT = "srv-data.mount"
USERS = (f"{APP} pulls {MOUNT}", f"dump.service pulls {MOUNT}", "dump.timer triggers dump.service")
SHARED = f"{MOUNT} requires dev-sdb1.device"
TIMER = ("dump.timer is enabled", "timers.target pulls dump.timer")
CASES = {
    "enabled-timer": ((SHARED, *TIMER), "disable --now dump.timer`"),
    "running-timer": ((SHARED, "dump.timer is active"), "disable --now dump.timer`"),
    "replicated": ((f"{MOUNT} requires {DISK}", *TIMER), "disable --now dump.timer`"),
    "enabled-service": (
        (SHARED, "dump.service is enabled", f"{BOOT} pulls dump.service"),
        "disable --now dump.service`",
    ),
    "indirect": (
        (SHARED, "nightly.service pulls dump.service", f"{BOOT} pulls nightly.service"),
        "so remove its dependency",
    ),
}


def removal(*facts):
    """Return the removal of app from a host that has left the cluster, so it needs no node."""
    units = graph(*USERS, *facts)
    units.units[MOUNT] = units[MOUNT]._replace(what="/dev/sdb1" if SHARED in facts else "")
    status = canned.decoded(canned.healthy() | {"node": "node2", "removed": True})
    return Removal(NodeConnection(), status, APP, units)


@pytest.mark.parametrize("case", CASES)
def test_a_unit_that_would_mount_the_disk_prevents_the_removal(case):
    facts, remedy = CASES[case]
    with pytest.raises(Failure, match=f"dump.service would mount {MOUNT}") as raised:
        removal(*facts).check()
    assert remedy in str(raised.value)
    assert raised.value.code == ExitCode.REFUSED


@pytest.mark.parametrize(
    "facts",
    [
        (SHARED,),
        TIMER,
        (SHARED, *TIMER, f"local-fs.target pulls {MOUNT}"),
        (SHARED, f"{MOUNT} pulls grow.service", f"grow.service pulls {MOUNT}"),
    ],
    ids=["disabled-timer", "network-file-system", "mounted-at-boot", "storage-helper"],
)
def test_an_idle_unit_or_a_mount_that_all_hosts_may_have_is_no_obstacle(facts):
    assert list(removal(*facts).risks()) == []
