"""`SharedDiskLab`: two guests that share one SCSI disk, set up as in docs/ha/shared-disks.md.

raftd keeps an emulated processor busy, so it runs only in the guest `host`. The other two nodes run
outside QEMU. The guest `peer` mounts a set's file systems and runs its service while the lab holds
the set's lock for it. A service appends its host's name to a file on each mount when it starts.
"""

import re
import struct
from contextlib import closing

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from tests.hosts.disks.guest import Guest, ip, spawn
from tests.hosts.disks.lab import BIN, Lab, note, until
from tests.hosts.package import debian
from tests.hosts.package.pages import DOCS, follow

DISK = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_shared"
SETS = {"left": "/srv/plain /srv/secret", "right": "/srv/stacked /srv/stacked2"}
"""Each set has a volume in the same LVM group, and these further mounts."""
_PATIENCE_S = 900
_PARTITION_SECTORS = 256 * 2048
_PACKAGES = (
    *("udev", "kmod", "iproute2", "busybox-static", "e2fsprogs", "linux-image-amd64"),
    *("tiny-initramfs", "lvm2", "cryptsetup", "quota"),
)
_FAST_LUKS = "luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --luks2-keyslots-size 1M"
_SERVICE = """[Unit]
RequiresMountsFor=/srv/%N {0}
[Service]
ExecStartPre=sh -ec 'for top in /srv/%N {0}; do echo %H >>$top/starts; sync -f $top; done'
ExecStart=sleep infinity"""
_UUID = "11111111-2222-3333-4444-555555555555"
_CREATE_STACKED = f"""
lvcreate --yes --size 32M --name outer shared
cryptsetup {_FAST_LUKS} -q /dev/shared/outer /etc/secret.key
cryptsetup open --key-file /etc/secret.key /dev/shared/outer above
mkfs.ext4 -q /dev/mapper/above
cryptsetup close above
lvchange --activate n shared/outer
cryptsetup {_FAST_LUKS} -q {DISK}-part4 /etc/secret.key
cryptsetup open --key-file /etc/secret.key {DISK}-part4 below
vgcreate --setautoactivation n inner /dev/mapper/below
lvcreate --yes --size 32M --name data inner
mkfs.ext4 -q -O quota -U {_UUID} /dev/inner/data 16M
vgchange --activate n inner
cryptsetup close below
"""
_DEFINE_STACKED = f"""
cd /etc/systemd/system
sed 's,shared/,inner/,; s/dev-disk.*device/dev-mapper-below.device/' shared-volume@.service \
    >inner-volume@.service
mkdir dev-shared-outer.device.wants
ln -s ../shared-volume@.service dev-shared-outer.device.wants/shared-volume@outer.service
echo 'above /dev/shared/outer /etc/secret.key luks,noauto' >>/etc/crypttab
echo 'below {DISK}-part4 /etc/secret.key luks,noauto' >>/etc/crypttab
echo '/dev/mapper/above /srv/stacked ext4 noauto,_netdev,x-systemd.makefs 0 2' >>/etc/fstab
options=noauto,usrquota,x-systemd.growfs,x-systemd.requires=inner-volume@data.service
echo "UUID={_UUID} /srv/stacked2 ext4 $options 0 2" >>/etc/fstab
"""
"""One mount is on LUKS on LVM, and the other is on LVM on LUKS."""


def system(suite):
    split_from_systemd = () if suite == "bookworm" else ("systemd-cryptsetup",)
    return debian.system(suite, *_PACKAGES, *split_from_systemd)


def section(heading, name):
    """Return a section of the manual for the service `name`, adapted to a small and slow host."""
    page = (DOCS / "ha/shared-disks.md").read_text()
    text = re.split(r"\n##", page.split(f"## {heading}\n")[1])[0]
    replacements = {
        "shop": name,
        "10G": "32M",
        "luksFormat": _FAST_LUKS,
        "raftctl": "raftctl --timeout 60",
        # A watchdog would reset the guest whenever this machine stalls.
        "--fence": "--ttl 60s --accept no-failover",
    }
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text


def _create_partitioned_disk(path):
    with path.open("wb") as disk:
        disk.seek(446)  # The table of a master boot record has four entries.
        for index in range(4):
            first_sector = 2048 + index * _PARTITION_SECTORS
            disk.write(struct.pack("<4xB3xII", 0x83, first_sector, _PARTITION_SECTORS))
        disk.write(b"\x55\xaa")
        disk.truncate(512 * (2048 + 4 * _PARTITION_SECTORS))


class SharingGuest(Guest):
    def _attach(self, drives):
        return (
            " -drive file=../shared.img,format=raw,if=none,id=shared,cache=unsafe,file.locking=off"
            " -device scsi-hd,drive=shared,device_id=shared,share-rw=on"
        )

    def writes(self):
        """Return QEMU's count of writes and discards on the shared disk. A reboot keeps it."""
        drives = self.ask_qemu("query-blockstats")
        (counts,) = (drive["stats"] for drive in drives if drive["device"] == "shared")
        return counts["wr_operations"] + counts["unmap_operations"]

    def sh(self, script, status=0, seconds=0):
        return super().sh(script, status, max(seconds, _PATIENCE_S))

    def reboot(self):
        self.sh("touch /run/old-boot; systemctl --no-block start reboot.target")
        self.until("test ! -e /run/old-boot")
        self.sh("systemctl is-system-running --wait || true")  # This waits longer than await_boot.
        self.await_boot()

    def shut_down(self):
        """Shut down in order, and return systemd's messages."""
        self.sh("systemctl log-target console; systemctl log-level info")
        self.sh("systemctl --no-block start --job-mode=replace-irreversibly poweroff.target")
        until(lambda: not self.is_on, f"{self.name} has shut down", _PATIENCE_S)
        return self.read_console()

    def until(self, script):
        until(lambda: self.attempt(script, 20)[0] == 0, script, _PATIENCE_S)


class SharedDiskLab(Lab):
    guest_type = SharingGuest
    guest_numbers = (2, 4)

    def __init__(self, directory, suite):
        settings = (directory / "node3.toml").read_text()
        super().__init__(directory, suite)
        self.host, self.peer = self.guests
        self._locks = {}
        """The processes that hold or await a set's lock for `peer`."""
        ip("address add 192.0.2.1/24 dev raft")
        own = f'name = "node1"\ndata_dir = "{directory}/node1"\nsocket = "{directory}/node1.sock"\n'
        (directory / "node1.toml").write_text(own + settings)
        self._first = spawn(directory, "node1.log", BIN / "raftd", "run", "--config", "node1.toml")

    def boot(self):
        _create_partitioned_disk(self.directory / "shared.img")
        for guest in self.guests:
            guest.power_on()  # QEMU exits with the thread that has started it.
        self.both(self._install)
        self.host.sh("cp /root/all/node2.toml /etc/raftd")
        self.host.sh("systemctl enable --no-reload --now raftd@node2")

    def _install(self, guest):
        guest.await_boot()
        for name, mounts in SETS.items():
            guest.write(f"/etc/systemd/system/{name}.service", _SERVICE.format(mounts))
        guest.sh("echo DefaultDeviceTimeoutSec=400 >>/etc/systemd/system.conf")
        # systemd would kill the node and the agents whenever this machine stalls.
        guest.sh("echo ServiceWatchdogs=no >>/etc/systemd/system.conf")
        guest.sh("systemctl service-watchdogs no")
        guest.sh("umask 077; echo only for tests >/etc/secret.key")

    def _follow(self, heading, name, partition):
        note(f"  {heading}: {name}")
        hosts = {"node1": self.peer, "node2": self.host}
        follow(section(heading, name), hosts, f"DISK={DISK}-part{partition}")

    def prepare_disk(self):
        self._follow("Plain ext4", "plain", 1)
        self._follow("LUKS", "secret", 2)
        self._follow("LVM", "left", 3)
        self._follow("Add a logical volume", "left", 3)
        self._follow("Add a logical volume", "right", 3)
        self.peer.sh(_CREATE_STACKED)
        self.both(_DEFINE_STACKED)
        self.both("systemctl daemon-reload")

    def create_sets(self):
        """Create both sets, with `peer` as their holder."""
        for name in SETS:
            self.queue_peer(name)
        self.peer.sh(f"systemctl start {' '.join(SETS)}")
        note("  Add the service")
        # A running agent would discover its set again after each reload of systemd.
        self.host.sh("mkdir -p /etc/raftd/units; echo 'ttl = \"60s\"' >/etc/raftd/units/right.toml")
        self.host.sh(
            "raftctl elect --prepare right; systemctl enable --no-reload raftd-elect@right"
        )
        steps = section("Add the service", "left").replace("the two servers", "the first host")
        follow(steps, {"node1": self.host})
        self.host.sh("systemctl start raftd-elect@right")
        self.await_status("waits", *SETS)

    def _queue(self, name):
        """Return the status of each node in the queue of a set."""
        with closing(Queue(f"{name}.service", None, self._socket)) as queue:
            try:
                return {place.node: place.state for place in queue.candidates()}
            except CallFailed:
                return {}

    def await_status(self, status, *names):
        """Wait until the status of `host` begins with `status` for each of these sets."""

        def has_status(name):
            return self._queue(name).get(self.host.name, "").startswith(status)

        until(lambda: all(map(has_status, names)), f"{names}: {status}", _PATIENCE_S)

    def queue_peer(self, name):
        lock = f"--socket {self._socket} lock raftd/units/{name}.service -- sleep infinity"
        self._locks[name] = spawn(self.directory, "locks.log", BIN / "raftctl", *lock.split())
        until(lambda: "node3" in self._queue(name), "the peer is in the queue")

    def await_peer_as_holder(self, name):
        until(lambda: [*self._queue(name)][:1] == ["node3"], "the peer has the lock", _PATIENCE_S)

    def release_peer(self, name):
        self.peer.sh(f"systemctl stop /srv/{name} {SETS[name]}")
        with self._locks.pop(name) as lock:
            lock.terminate()

    def move_to_host(self, name):
        self.release_peer(name)
        self.await_status("runs", name)

    def close(self):
        for process in (self._first, *self._locks.values()):
            process.kill()
            process.wait()
        super().close()
