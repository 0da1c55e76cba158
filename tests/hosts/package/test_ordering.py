"""Debian's NFS and DNS servers on a replicated disk cause no ordering cycle.

A container has no DRBD, so the disks have only their settings and units, and the sets never start.
"""

import pytest

from tests.compatibility.upgrade import history
from tests.hosts.package import debian, earlier
from tests.hosts.package.machine import Machine
from tests.hosts.package.ordering import ordering_cycles

pytestmark = pytest.mark.long

SERVICES = {"nfs": "nfs-server.service", "dns": "dnsmasq.service"}
ADD_DISK = """
import os, sys
sys.path.insert(0, "/usr/lib/raftd")
from raftd.ha.disk import copy, directory
from raftd.workloads import disks
name = sys.argv[1]
hosts, addresses = ("node1", "node2"), ("192.0.2.1", "192.0.2.2")
record = disks.Record(directory=f"/srv/{name}", hosts=hosts, addresses=addresses, port=7800)
record = record._replace(id="A" * 16, secret="a" * 32)
own = copy.Copy(name, "node1", "/none", "/dev/none", 100, f"srv-{name}.mount", record)
own.save()
directory.write_unit(own)
os.execlp("raftctl", "raftctl", "kv", "put", f"raftd/disks/{name}", disks.encode(record))
"""
PREPARE = r"""
systemctl disable --now nfs-server dnsmasq; systemctl stop nfsdcld
systemctl is-active nfs-client.target
cd /etc/systemd/system; mkdir nfsdcld.service.d raftd-replica@.service.d
printf '[Unit]\nPartOf=nfs-server.service\n' >nfsdcld.service.d/failover.conf
printf '[Service]\nExecStart=\nExecStart=sleep infinity\n' >raftd-replica@.service.d/idle.conf
systemctl enable --now raftd@node1 raftd-replica@nfs raftd-replica@dns
"""


@pytest.mark.parametrize("release", [None, history.V0_5_0])
def test_neither_a_new_nor_an_upgraded_setup_has_a_cycle(system, shared, tmp_path, release):
    base = debian.system(system.name.partition("-")[0], "nfs-kernel-server", "dnsmasq")
    package = earlier.package_of(release) if release else shared / "raftd.deb"
    with debian.installed(base, package) as tree, Machine(tree, shared, tmp_path / "log") as host:
        host.sh(PREPARE)
        for disk, unit in SERVICES.items():
            host.run("python3", "-c", ADD_DISK, disk)
            host.sh(f"systemctl daemon-reload; raftctl units add {unit} --disk {disk} || true")
            assert bool(ordering_cycles(host, unit)) == bool(release), unit
        if release:
            host.sh("systemctl stop 'raftd-elect@*.service'; systemctl stop raftd@node1")
            assert "dependency of rpc-svcgssd.service" in host.sh("dpkg -i /shared/raftd.deb")
        assert not ordering_cycles(host, *SERVICES.values())
        for unit in ("nfs-server", "nfs-mountd", "nfsdcld"):
            assert "srv-nfs.mount" in host.show(unit, "After")
        assert "srv-nfs.mount" not in host.show("rpc-svcgssd", "After")
        assert "srv-dns.mount" in host.show("dnsmasq", "After")
        assert "raftd@node1.service" in host.show(host.show("raftd-replica@nfs", "Slice"), "After")
