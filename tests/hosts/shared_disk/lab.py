"""`SharedDiskLab`: two guests that share one SCSI disk, and a third node outside them.

The setup follows docs/ha/shared-disks.md. Each agent costs an emulated processor much time, so there
are only two sets, with three mounts each. A service appends its host's name to a file on each of
its mounts when it starts.
"""

import re
import struct

from tests.hosts.disks.guest import Guest
from tests.hosts.disks.lab import Lab, note, until
from tests.hosts.package import debian
from tests.hosts.package.pages import DOCS, follow

DISK = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_shared"
SETS = {"left": "/srv/plain /srv/secret", "right": "/srv/stacked /srv/stacked2"}
"""Each set has a volume in the same LVM group, and these further mounts."""
_PARTITION_SECTORS = 256 * 2048
_PACKAGES = (
    *("udev", "kmod", "iproute2", "busybox-static", "e2fsprogs", "linux-image-amd64"),
    *("tiny-initramfs", "lvm2", "cryptsetup", "quota"),
)
_FAST_LUKS = "luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --luks2-keyslots-size 1M"
_SERVICE = """[Unit]
RequiresMountsFor={0}
[Service]
ExecStartPre=sh -ec 'for top in /srv/%N {0}; do echo %H >>$top/starts; sync -f $top; done'
ExecStart=sleep infinity"""
_UUID = "11111111-2222-3333-4444-555555555555"
_CREATE_STACKED = f"""
lvcreate --yes --size 32M --name outer shared
cryptsetup {_FAST_LUKS} -q /dev/shared/outer /etc/secret.key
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
        "--fence": "--fence --ttl 60s",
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

    def reboot(self):
        """Reboot in order. systemd must neither time out nor break an ordering cycle."""
        self.sh("touch /run/old-boot; systemctl --no-block start reboot.target")
        until(lambda: self.attempt("test ! -e /run/old-boot", 10)[0] == 0, "it has rebooted", 600)
        self.await_boot()
        journal = self.sh("journalctl -b -1 -o cat _PID=1")
        assert "Reached target umount.target" in journal
        assert not re.findall(r".*(?:ordering cycle|[Tt]imed out).*", journal)


class SharedDiskLab(Lab):
    guest_type = SharingGuest

    def boot(self):
        _create_partitioned_disk(self.directory / "shared.img")
        for guest in self.guests:
            guest.power_on()
        self.both(self._install)
        self.await_health()

    def _install(self, guest):
        guest.await_boot()
        for name, mounts in SETS.items():
            guest.write(f"/etc/systemd/system/{name}.service", _SERVICE.format(mounts))
        guest.sh("umask 077; echo only for tests >/etc/secret.key")
        guest.sh(f"cp /root/all/{guest.name}.toml /etc/raftd")
        guest.sh(f"systemctl enable --no-reload --now raftd@{guest.name} raftd-fence@softdog")

    def _follow(self, heading, name, partition=0):
        note(f"  {heading}: {name}")
        hosts = {guest.name: guest for guest in self.guests}
        follow(section(heading, name), hosts, f"DISK={DISK}-part{partition}")

    def create_sets(self):
        """Create all sets, with the first guest as their holder."""
        self._follow("Plain ext4", "plain", 1)
        self._follow("LUKS", "secret", 2)
        self._follow("LVM", "left", 3)
        self._follow("Add a logical volume", "left")
        self._follow("Add a logical volume", "right")
        self.guests[0].sh(_CREATE_STACKED)
        self.both(_DEFINE_STACKED)
        for name in SETS:
            self._follow("Add the service", name)
        self.await_holder(self.guests[0], *SETS)
        self.await_health()

    def await_health(self):
        until(lambda: not self.findings(), "there are no findings", 400)

    def await_holder(self, guest, *names):
        script = "; ".join(f"systemctl is-active {name}" for name in names)
        until(lambda: guest.succeeds(script), f"{guest.name} runs {names}", 400)

    def move(self, name, guest):
        self.ctl(f"--timeout 150 units move {name} {guest.name}")
        self.await_holder(guest, name)
