"""The checks of the arm64 package. They run in one guest, in the order of `ALL`."""

import socket
from base64 import b64decode

from tests.hosts.arm64.guest import NETWORK
from tests.hosts.disks.lab import until
from tests.hosts.package.pages import README, check_examples, section_of
from tests.raftd.etcd.clients import Grpc

VIP = f"{NETWORK}.10"
ETCD = f"http://{NETWORK}.1:2379"


def readme(guest):
    guest.sh("cp /mnt/raftd_*_arm64.deb /root")
    check_examples(guest, section_of(README, "One host\n").replace("_amd64.deb", "_arm64.deb"))


def virtual_ip(guest):
    """The address daemon packs kernel structures, and locks its memory inside a sandbox."""

    def responds():
        with socket.socket() as connection:
            connection.settimeout(10)
            return connection.connect_ex((VIP, 23)) == 0

    assert not responds()
    guest.sh(f"raftctl units add {VIP}/24")
    until(responds, "the virtual IP responds")
    row = guest.sh("raftctl units").splitlines()[1].split()
    assert row[:3] == [f"raftd-address@{VIP}-24.service", "node1", "runs"], row
    guest.sh("sleep 10")  # The address would expire in this time unless it were renewed.
    assert guest.sh("raftctl units").splitlines()[1].split() == row
    assert responds()
    assert guest.sh("raftctl status --check").startswith("RAFTD OK")
    guest.sh(f"grep 'VmLck:.*[1-9]' /proc/$(systemctl show -P MainPID {row[0]})/status")
    guest.sh(f"raftctl units remove {VIP}")
    assert not responds()


def etcd_port(guest):
    """The port uses protobuf's extension, libcrypt, and callbacks from libnghttp2."""
    table = f'[etcd]\nlisten = "{ETCD}"\nallow_plaintext = true'
    guest.sh(f"echo '{table}' >>/etc/raftd/node1.toml; systemctl restart raftd@node1")
    guest.sh("echo secret | raftctl clients add app --password --write /app/")
    with Grpc(ETCD) as client:
        (item,) = client.call("Range", key=b"greeting")["kvs"]
        assert b64decode(item["value"]) == b"hello"
        assert client.call("Authenticate", name="app", password="secret")["token"]


def watchdog(guest):
    """The numbers of the watchdog's ioctls are constants in raftd."""
    program = (
        "from raftd.ha.fence.device import Device; d = Device('softdog'); d.feed(4); d.disarm()"
    )
    guest.sh(f'cd /usr/lib/raftd; python3 -c "{program}"')
    assert guest.sh("cat /sys/class/watchdog/watchdog0/timeout") == "4"


def replication(guest):
    """A single node sends nothing through nng, which is the code that the build compiles."""
    guest.sh("systemctl stop raftd@node1; raftd init --force --tls a=127.0.0.1 b=127.0.0.1")
    guest.sh("raftd certificates a b; systemctl start raftd@a raftd@b")
    guest.sh("raftctl --node a --timeout 60 kv put greeting replicated")
    assert guest.sh("raftctl --node b kv get greeting") == "replicated"


ALL = (readme, virtual_ip, etcd_port, watchdog, replication)
