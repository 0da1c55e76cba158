"""Has 0.4.0 store a replicated disk with its own code, but without DRBD.

The copy on node1 is the only current one, and is resynchronizing the copy on node2.
"""

from tests.compatibility.upgrade.releases import run_python

_ADD = """
import sys
from raftctl.disk import copy, store
from raftd.client import Client
from raftd.workloads import disk_rules, disks, keys

copy.SAVED, hosts = sys.argv[1], ("node1", "node2")
record = disks.Record(
    "0123456789ABCDEF", "/srv/shop", hosts, ("192.0.2.1", "192.0.2.2"), 7800, "secret", hosts
)
own = copy.Copy("shop", "node1", sys.argv[2], "/dev/vg0/shop", 7, "srv-shop.mount", record)
own.save()
records = store.Store.of(own)
records.read()
records.write_current(record, "node1")
views = (True, "UpToDate", "Inconsistent"), (False, "Inconsistent", "UpToDate")
with Client() as client:
    for host, view in zip(hosts, views):
        report = disks.Report(disk_rules.View(disk_rules.CONNECTED, *view), 40, 1 << 30, own.device)
        client.put(f"{keys.REPLICAS}shop/{host}", disks.encode(report))
"""


def add(release, node, directory):
    """Write the records of the disk "shop", and save node1's settings in `directory`."""
    run_python(release, node, "-c", _ADD, directory, node.socket)
