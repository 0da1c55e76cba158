"""Has 0.4.0 or later store a replicated disk with its own code, but without DRBD.

The copy on node1 is the only current one, and is resynchronizing the copy on node2. Since 0.5.0,
the disk also has a stable device name, a bad block and a service that uses it.
"""

from tests.compatibility.upgrade.releases import V0_4_0, V0_5_0, V0_6_0, V0_7_0, run_python

_PREPARE = {
    V0_4_0: "from raftctl.disk import copy, store; clock = ()",
    V0_5_0: "from raftd.ha.disk import copy, store; clock = (copy.Clock(),)",
    V0_6_0: "from raftd.ha.disk import copy, store; clock = (copy.Clock(),)",
    V0_7_0: "from raftd.ha.disk import copy, store; clock = (copy.Clock(),)",
}
_ADD = """
import sys
from raftd.client import Client
from raftd.workloads import disk_rules, disks, keys

copy.SAVED, hosts = sys.argv[1], ("node1", "node2")
record = disks.Record(
    "0123456789ABCDEF", "/srv/shop", hosts, ("192.0.2.1", "192.0.2.2"), 7800, "secret", hosts
)
own = copy.Copy("shop", "node1", sys.argv[2], "/dev/vg0/shop", 7, "srv-shop.mount", record)
own.save()
records = store.Store.of(own, *clock)
records.read()
records.write_current(record, "node1")
views = (True, "UpToDate", "Inconsistent"), (False, "Inconsistent", "UpToDate")
with Client() as client:
    for host, view in zip(hosts, views):
        report = disks.Report(disk_rules.View(disk_rules.CONNECTED, *view), 40, 1 << 30, own.device)
        client.put(f"{keys.REPLICAS}shop/{host}", disks.encode(report))
"""
_SINCE_0_5 = """
from raftd.workloads import disk_users

own = own._replace(stable_device="/dev/disk/by-id/shop")
own.save()
copy.write_file(own.saved("unreadable"), "4711")
report = report._replace(
    stable_device=own.path, bad_block=4711, file_system_errors=2, nfs_identity=("a", "b")
)
with Client() as client:
    client.put(f"{keys.REPLICAS}shop/node2", disks.encode(report))
    client.put(keys.disks_of("app.service") + "shop", disk_users.ON_DEMAND)
"""


def add(release, node, directory):
    """Write the records of the disk "shop", and save node1's settings in `directory`."""
    program = _PREPARE[release] + _ADD + ("" if release == V0_4_0 else _SINCE_0_5)
    run_python(release, node, "-c", program, directory, node.socket)
