"""`Share`: the setup of docs/ha/nfs.md, and a third guest that mounts it with the kernel's client.

The guest mounts the export with NFSv4.2 over IPv4 and with NFSv4.1 over IPv6, which makes it two
separate clients. Each locks a file and appends to it, and keeps trying to take the other's lock.
They use the network that never fails. The kernel logs the refused attempts as "lost" locks.
"""

import itertools
import json
import select
import shutil
import socket
import threading
import time
from contextlib import ExitStack

from tests.hosts.disks.guest import NETWORKS, SPARE, Guest, ip
from tests.hosts.disks.lab import note, until
from tests.hosts.package.pages import DOCS, follow

CONFIG = "/etc/nfs.conf.d/failover.conf"
IS_SERVER = "grep '^th [1-9]' /proc/net/rpc/nfsd"
FLOATING = {"ipv4": "-o vers=4.2 203.0.113.10", "ipv6": "-o vers=4.1 [2001:db8::10]"}
_CLIENT = """
import fcntl, itertools, os, socket, sys, threading, time
observer, names = socket.socket(type=socket.SOCK_DGRAM), sys.argv[1:]
def report(text):
    observer.sendto(text.encode(), ("203.0.113.100", 9001))
def write(name, file):
    for number in itertools.count():
        os.write(file, f"{name}-{number}".ljust(4096).encode())
        report(f"{name}-{number}")
        time.sleep(0.5)
def steal(name, file):
    while True:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return report(f"error: {name} obtained the other client's lock")
        except BlockingIOError:
            time.sleep(1)
threading.excepthook = lambda raised: report(f"error: {raised.exc_value}")
for name in names:
    file = os.open(f"/mnt/{name}/{name}", os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_SYNC)
    fcntl.lockf(file, fcntl.LOCK_EX)
    threading.Thread(target=write, args=(name, file)).start()
for name, other in itertools.permutations(names, 2):
    threading.Thread(target=steal, args=(name, os.open(f"/mnt/{name}/{other}", os.O_RDWR))).start()
"""
_IPV6 = """[Unit]
Before=network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip address replace 2001:db8::{0}/64 dev eth2 nodad
ExecStop=ip address delete 2001:db8::{0}/64 dev eth2
[Install]
WantedBy=multi-user.target"""
_COMMIT_BLOCK = bytes.fromhex("c03b3998 00000002")
_ETH_P_ALL, _SOL_PACKET, _PACKET_VNET_HDR = 3, 263, 15


class Share:
    def __init__(self, lab):
        self.lab, self.client = lab, Guest(4, lab.directory)
        self.names, self.acknowledged, self.errors = [], [], []
        self._port = socket.socket(type=socket.SOCK_DGRAM)
        self._port.bind(("203.0.113.100", 9001))
        threading.Thread(target=self._observe, daemon=True).start()

    def _observe(self):
        with self._port:
            while line := self._port.recv(200).decode():
                if line.startswith("error"):
                    self.errors.append(line)
                else:
                    self.acknowledged.append((time.monotonic(), line))

    def boot(self):
        self.client.power_on()
        self.client.await_boot()
        self.client.write("/opt/client", _CLIENT)

    def set_up(self):
        a, b = self.lab.guests
        for each in (a, b, self.client):
            each.write("/etc/systemd/system/ipv6.service", _IPV6.format(each.number))
            each.sh("systemctl enable --now ipv6")
        self.lab.both("systemctl enable --now nfs-server")  # As after its installation.
        a.sh("install -d -m 777 /srv/nfs/share")
        variables = f"DEVICE={SPARE}; [ $NODE = node1 ] && PEER={b.name} || PEER={a.name}"
        follow((DOCS / "ha/nfs.md").read_text(), {"node1": a, "node2": b}, variables)
        self.lab.both("sync")

    def remove(self):
        for each in reversed(self.roles()):
            each.sh("raftctl --timeout 20 units remove nfs-server")
        self.lab.both(
            f"sed -i '/^[^#]/d' /etc/exports; rm -r {CONFIG} /etc/systemd/system/nfs*.service.d;"
            "rm /etc/sysctl.d/nfs-failover.conf; echo 1 >/proc/sys/fs/leases-enable;"
            "systemctl disable --now ipv6 nfs-server; systemctl stop nfsdcld /srv/nfs"
        )
        for each in self.lab.guests:
            each.sh(f"raftctl disks remove nfs --yes; wipefs -a {SPARE}; rm -r /srv/nfs*; sync")
        self.lab.ctl("units forget nfs-server", None)

    def close(self):
        self._port.sendto(b"", self._port.getsockname())
        self.client.power_off()
        shutil.rmtree(self.lab.directory / self.client.name)
        for each in NETWORKS:
            ip(f"link delete {each}{self.client.number}")

    def mount(self, servers, directory="/srv/nfs/share"):
        self.names, self.acknowledged, self.errors = [*servers], [], []
        for name, server in servers.items():
            self.client.sh(f"mkdir -p /mnt/{name}; mount -t nfs4 {server}:{directory} /mnt/{name}")
        self.client.sh(f"systemd-run -G -u client python3 -IS /opt/client {' '.join(servers)}")
        self.await_writes()

    def unmount(self):
        self.client.sh("systemctl kill -s KILL client || true")
        for name in self.names:
            script = f"timeout -s KILL 60 sh -c 'until umount -f /mnt/{name}; do sleep 1; done'"
            if not self.client.succeeds(script):
                # A hard mount can stay busy indefinitely if its server does not return.
                note(f"  /mnt/{name} stays busy: resetting the client")
                self.client.power_off()
                self.boot()
                return

    def roles(self):
        """Wait until both copies are current. Return the server, and then its standby."""
        script = "grep '101: .* ro:Primary/Secondary ds:UpToDate/UpToDate' /proc/drbd"
        script += f"; {IS_SERVER}"
        guests = self.lab.guests
        (first,) = until(lambda: [e for e in guests if e.succeeds(script)], "NFS is redundant")
        until(self._has_standby, "the standby is eligible")
        return first, guests[2 - first.number]

    def _has_standby(self):
        lines = self.lab.ctl("-o json units", None).splitlines()
        return any(json.loads(each).get("next") for each in lines if '"nfs-server' in each)

    def forget_clients(self, server):
        """Unmount, and end the grace period in which `server` waits for clients that are gone."""
        self.unmount()
        server.sh("echo Y >/proc/fs/nfsd/v4_end_grace || grep Y /proc/fs/nfsd/v4_end_grace")

    def move(self, guest):
        self.lab.ctl(f"--timeout 120 units move nfs-server {guest.name}")
        self.await_server(guest)

    def await_server(self, guest):
        until(lambda: guest.succeeds(IS_SERVER), f"{guest.name} serves")

    def times(self, name):
        return [at for at, line in self.acknowledged if line.startswith(name)]

    def await_writes(self):
        goals = {each: len(self.times(each)) + 4 for each in self.names}
        until(
            lambda: self.errors or all(len(self.times(each)) >= goals[each] for each in goals),
            "all clients write",
        )
        assert not self.errors, self.errors

    def lost(self, guest, directory="/srv/nfs/share"):
        expected = [line for _, line in self.acknowledged]
        text = guest.sh(f"cd {directory}; cat {' '.join(self.names)} | tr -s '\\0 ' ' '")
        return sorted(set(expected) - set(text.split()))

    def verify(self, what, since):
        """Remove the faults, and check that the clients have noticed nothing but a delay."""
        self.await_writes()
        self.lab.restore()
        lost = self.lost(server := self.roles()[0])
        self.await_writes()
        assert server.sh("grep -c 'POSIX.*WRITE.* 93:65:.* 0 EOF' /proc/locks") == "2"
        waits = [
            f"{max(b - a for a, b in itertools.pairwise(self.times(n)) if b > since):.1f} s ({n})"
            for n in self.names
        ]
        note(f"  {what}: {len(self.acknowledged)} acknowledged, {len(lost)} lost; waited", *waits)
        assert not lost, lost


def isolate_during_commit(a, b):
    """Partition `a` at the worst moment: ext4 has issued the last block of a synchronous write, and
    `b` does not receive it. Until then, relay the frames of the network that the disk uses."""
    end = time.monotonic() + 10
    with ExitStack() as stack:
        ends = [stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) for _ in "ab"]
        for each, guest in zip(ends, (a, b), strict=True):
            each.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
            each.bind((f"raft{guest.number}", _ETH_P_ALL))
        a.cut("raft")
        armed_at = time.monotonic() + 0.3  # The bridge may have delivered the first frames too.
        while time.monotonic() < end:
            for each in select.select(ends, [], [], 1)[0]:
                frame, (_, _, direction, *_) = each.recvfrom(1 << 17)
                if _COMMIT_BLOCK in frame and time.monotonic() > armed_at:
                    return
                if direction != socket.PACKET_OUTGOING:
                    ends[each is ends[0]].send(frame)
    raise AssertionError("nothing was committed")
